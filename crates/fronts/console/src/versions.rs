//! The history of apps where there are no releases: with an etcd store, and from before an upgrade.
//!
//! The store compacts old values, so each version is saved as a file, `<app>/<number>`, with two
//! lines: a summary and the full settings. Environments are masked before they are written.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::path::PathBuf;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use synod_agent::EnvironmentStore;
use synod_controller::RangeWatcher;
use synod_jobs::{AppRecord, AppState, keys};
use synod_placement::Job;
use synod_releases::{AppSettings, SettingDiff};
use synod_store::{Consistency, EventKind, KeyRange, RangeRequest, SYNOD, Store};
use synod_sys::clock::now_us;
use synod_sys::file::{Durability, replace};

/// Maximum number of versions kept per app.
const VERSIONS_MAX: usize = 100;
/// Maximum differences in a summary, for each service and for the remaining settings.
const DIFFERENCES_MAX: usize = 4;

#[derive(Clone)]
pub(crate) struct VersionHistory {
    directory: PathBuf,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VersionSummary {
    /// Starts at 1, and keeps counting when the app is taken down and started again.
    pub(crate) number: u64,
    pub(crate) at_us: u64,
    /// The first few differences from the previous version. `count` is their total.
    pub(crate) differences: Vec<SettingDiff>,
    pub(crate) count: usize,
}

impl VersionHistory {
    pub(crate) fn new(directory: PathBuf) -> Self {
        Self { directory }
    }

    /// Watches the store and records each deployed version. Never returns.
    pub(crate) async fn record_deployments(
        self,
        store: Arc<dyn Store>,
        caller_envs: EnvironmentStore,
    ) {
        let mut watcher =
            RangeWatcher::new(Arc::clone(&store), SYNOD, [KeyRange::prefix(keys::APPS)]);
        loop {
            let update = watcher.next().await;
            let at_us = now_us();
            for (_, kv) in update.changes().filter(|(kind, _)| *kind == EventKind::Put) {
                let Ok(record) = keys::decode::<AppRecord>(kv) else { continue };
                if record.state != AppState::Run {
                    continue;
                }
                let revision =
                    Some(if update.is_snapshot() { update.revision() } else { kv.mod_revision });
                let range = KeyRange::prefix(keys::jobs(&record.app.name));
                let request = RangeRequest { revision, ..RangeRequest::new(SYNOD, range) };
                let Ok(jobs) = store.range(request, Consistency::Linearizable).await else {
                    continue;
                };
                let (versions, caller_envs) = (self.clone(), caller_envs.clone());
                let add = move || {
                    let mut settings = AppSettings::from_record(&record);
                    for job in jobs.kvs.iter().filter_map(|kv| keys::decode::<Job>(kv).ok()) {
                        settings.add_inherited_env(
                            &job.spec.name,
                            &caller_envs.referenced_variables(&job),
                        );
                    }
                    versions.add(&record.app.name, &settings, at_us)
                };
                if let Ok(Err(error)) = tokio::task::spawn_blocking(add).await {
                    tracing::warn!(%error, "failed to save an app version for the console");
                }
            }
        }
    }

    fn add(&self, app: &str, settings: &AppSettings, at_us: u64) -> io::Result<()> {
        // The name becomes a path, and a shared store may hold arbitrary names.
        if !app.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
            return Ok(());
        }
        let numbers = self.numbers(app);
        let before = numbers.last().and_then(|number| self.settings(app, *number));
        let differences = before.as_ref().map(|before| before.differences(settings));
        if differences.as_ref().is_some_and(Vec::is_empty) {
            return Ok(());
        }
        let differences = differences.unwrap_or_default();
        let by_service =
            differences.chunk_by(|difference, next| difference.service() == next.service());
        let summary = VersionSummary {
            number: numbers.last().map_or(1, |last| last + 1),
            at_us,
            differences: by_service
                .flat_map(|group| group.iter().take(DIFFERENCES_MAX).cloned())
                .collect(),
            count: differences.len(),
        };
        let text =
            format!("{}\n{}\n", serde_json::to_string(&summary)?, serde_json::to_string(settings)?);
        fs::create_dir_all(self.directory.join(app))?;
        replace(&self.path(app, summary.number), text.as_bytes(), Durability::Volatile)?;
        let old = numbers.iter().rev().skip(VERSIONS_MAX - 1);
        old.map(|number| self.path(app, *number)).try_for_each(fs::remove_file)
    }

    /// Returns an app's versions, oldest first. Skips corrupt files.
    pub(crate) fn summaries(&self, app: &str) -> Vec<VersionSummary> {
        let read = |number| serde_json::from_str(&self.line(app, number, 0)?).ok();
        self.numbers(app).into_iter().filter_map(read).collect()
    }

    pub(crate) fn settings(&self, app: &str, number: u64) -> Option<AppSettings> {
        serde_json::from_str(&self.line(app, number, 1)?).ok()
    }

    fn line(&self, app: &str, number: u64, line: usize) -> Option<String> {
        BufReader::new(File::open(self.path(app, number)).ok()?).lines().nth(line)?.ok()
    }

    fn numbers(&self, app: &str) -> Vec<u64> {
        let entries = fs::read_dir(self.directory.join(app)).into_iter().flatten().flatten();
        let mut numbers: Vec<_> =
            entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
        numbers.sort_unstable();
        numbers
    }

    fn path(&self, app: &str, number: u64) -> PathBuf {
        self.directory.join(app).join(number.to_string())
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use synod_manifest::ManifestOptions;

    use super::*;

    pub(crate) fn app_record(extra_toml: &str) -> AppRecord {
        let text = format!("app = 'shop'\n[service.web]\nrun = 'serve'\n{extra_toml}");
        let app =
            synod_manifest::parse(&text, "/srv/app.toml".as_ref(), &ManifestOptions::default())
                .expect("a manifest");
        let (builds, sources) = Default::default();
        AppRecord {
            app,
            builds,
            sources,
            orphan_after_ms: None,
            generation: 1,
            state: AppState::Run,
            retired_rules: Vec::new(),
        }
    }

    #[test]
    fn keeps_newest_distinct_versions() {
        let directory = tempfile::tempdir().unwrap();
        let versions = VersionHistory::new(directory.path().to_owned());
        for at_us in 0..2 * (VERSIONS_MAX as u64 + 1) {
            versions
                .add(
                    "shop",
                    &AppSettings::from_record(&app_record(&format!("env.N = '{}'", at_us / 2))),
                    at_us,
                )
                .unwrap();
        }
        let summaries = versions.summaries("shop");
        assert_eq!(
            (summaries.len(), summaries[0].number, summaries[0].at_us),
            (VERSIONS_MAX, 2, 2)
        );
        assert_eq!(summaries[0].differences[0].path, "service.web.env.N");
    }
}
