//! The changes of an app: the versions in the console's files, followed by its releases.

use synod_jobs::{PlanChange, PlanRow, PlanTarget};
use synod_releases::{ReleaseCause, ReleaseSummary, SettingDiff};
use synod_spec::{App, Service};
use synod_telemetry::TimelineEvent;

use crate::console::Console;
use crate::display::LocalTime;
use crate::error::PageError;
use crate::frame::PageFrame;
use crate::link::PageUrl;
use crate::versions::VersionSummary;
use crate::window::SECOND_US;

/// Maximum difference between the times of a change and its `deployed` event.
pub(crate) const DEPLOY_SKEW_US: u64 = 3 * SECOND_US;

#[derive(Default)]
pub(crate) struct AppHistory {
    /// Oldest first.
    changes: Vec<AppChange>,
    /// The current manifest, which says who uses a configuration or a secret.
    manifest: Option<App>,
}

/// A release, or a version in the console's files.
#[derive(Clone)]
pub(crate) struct AppChange {
    app: String,
    is_release: bool,
    pub(crate) number: u64,
    pub(crate) at: LocalTime,
    /// The first few differences from the previous change. `count` is their total.
    pub(crate) differences: Vec<SettingDiff>,
    pub(crate) count: usize,
    /// The plan's rows that name changed files or variables, which a release does not hold.
    pub(crate) rows: Vec<PlanRow>,
}

impl AppHistory {
    /// Reads the history. Omits unreadable releases, since it only annotates pages that must work
    /// without the store.
    pub(crate) async fn read(console: &Console, frame: &PageFrame, app: &str) -> Self {
        // The name becomes a path.
        if !frame.apps.contains(app) {
            return Self::default();
        }
        let releases = releases(console, frame, app).await.unwrap_or_default();
        let has_values = releases.iter().any(|release| !release.bindings.is_empty());
        let manifest = if has_values { console.jobs.app(app).await.ok() } else { None };
        let versions = console.versions.summaries(app).into_iter();
        let mut changes: Vec<_> =
            versions.map(|version| AppChange::from_version(app, version)).collect();
        let releases =
            releases.into_iter().rev().filter(|release| release.cause != ReleaseCause::Existing);
        changes.extend(releases.map(|release| AppChange::from_release(app, release)));
        Self { changes, manifest }
    }

    pub(crate) fn current_at(&self, at_us: u64) -> Option<&AppChange> {
        self.changes.iter().rfind(|change| change.at.0 <= at_us)
    }

    /// Returns the newest change of `service` up to `until_us`, with only that service's part.
    pub(crate) fn last_change(&self, service: &str, until_us: u64) -> Option<AppChange> {
        let before = self.changes.iter().rev().filter(|change| change.at.0 <= until_us);
        before
            .map(|change| self.restrict(change, service))
            .find(|change| !change.differences.is_empty() || !change.rows.is_empty())
    }

    /// Returns the change that `event` records, or only its part for `service`.
    pub(crate) fn change_of(
        &self,
        event: &TimelineEvent,
        service: Option<&str>,
    ) -> Option<AppChange> {
        let skew_us = |change: &&AppChange| change.at.0.abs_diff(event.at_us);
        let change = if event.is_release() {
            let number: u64 = event.text.split([' ', ':']).nth(1)?.parse().ok()?;
            // A restore reuses the numbers after its backup, so compare the time too.
            self.changes.iter().find(|change| change.number == number && skew_us(change) == 0)?
        } else {
            let nearest = self.changes.iter().min_by_key(skew_us);
            nearest
                .filter(|change| event.kind == "deployed" && skew_us(change) <= DEPLOY_SKEW_US)?
        };
        Some(service.map_or_else(|| change.clone(), |service| self.restrict(change, service)))
    }

    fn restrict(&self, change: &AppChange, service: &str) -> AppChange {
        let spec = self.manifest.as_ref().and_then(|app| app.services.get(service));
        let mut change = change.clone();
        change.differences.retain(|difference| {
            difference.service() == Some(service)
                || spec.is_some_and(|spec| uses_value(spec, &difference.path))
        });
        change.rows.retain(|row| row.name == service);
        change
    }
}

impl AppChange {
    fn from_version(app: &str, version: VersionSummary) -> Self {
        let VersionSummary { number, at_us, differences, count } = version;
        let (app, at) = (app.to_owned(), LocalTime(at_us));
        Self { app, is_release: false, number, at, differences, count, rows: Vec::new() }
    }

    fn from_release(app: &str, release: ReleaseSummary) -> Self {
        let ReleaseSummary { number, note, changes: mut rows, differences, .. } = release;
        rows.retain(|row| {
            let sources = format!("service.{}.sources", row.name);
            let has_new_files = differences.iter().any(|difference| difference.path == sources);
            row.target == PlanTarget::Service
                && (has_new_files || matches!(row.change, PlanChange::Restart { .. }))
        });
        let (app, at) = (app.to_owned(), LocalTime::from_ms(note.at_ms));
        Self {
            app,
            is_release: true,
            number,
            at,
            differences,
            count: release.difference_count,
            rows,
        }
    }

    pub(crate) fn label(&self) -> String {
        format!("{} {}", if self.is_release { "Release" } else { "Version" }, self.number)
    }

    /// Returns the URL of the comparison with the previous change.
    pub(crate) fn link(&self, frame: &PageFrame) -> PageUrl {
        let link = frame.link("/diff").with("app", &self.app).with("to", self.number);
        if self.is_release { link } else { link.with("history", "versions") }
    }
}

/// Returns an app's releases, newest first. An etcd store or an unavailable one has none.
pub(crate) async fn releases(
    console: &Console,
    frame: &PageFrame,
    app: &str,
) -> Result<Vec<ReleaseSummary>, PageError> {
    let deployer = &console.deps.deployer;
    if frame.store_error.is_some() || !deployer.control().is_supported() {
        return Ok(Vec::new());
    }
    Ok(deployer.releases().list(app).await?)
}

/// Returns whether the setting at `path` belongs to a configuration or secret that `service` uses.
fn uses_value(service: &Service, path: &str) -> bool {
    let mut parts = path.split('.');
    match (parts.next(), parts.next()) {
        (Some("config"), Some(name)) => service.config_names().contains(name),
        (Some("secret"), Some(name)) => service.secret_names().contains(name),
        _ => false,
    }
}
