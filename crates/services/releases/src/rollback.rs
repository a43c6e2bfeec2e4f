//! The decisions of a rollback: its target, and what it cannot bring back.

use std::collections::BTreeSet;

use synod_jobs::AppFingerprints;
use synod_placement::Bindings;
use synod_spec::{Service, TemplateSegment};

use crate::release::sources_digest;
use crate::{Release, ReleaseCause, ReleaseError, ReleaseManifest, ReleaseSummary};

/// Returns the release before the last change that a rollback can undo. `releases` are newest first.
///
/// # Errors
/// Fails if there is no such release.
pub fn default_target(app: &str, releases: &[ReleaseSummary]) -> Result<u64, ReleaseError> {
    let mut remaining = releases.iter();
    let mut newest = u64::MAX;
    let target = loop {
        let Some(release) = remaining.find(|release| release.number <= newest) else { break None };
        match release.cause {
            ReleaseCause::Secret { .. } => {}
            // Undoing a revert would deploy the version that failed.
            ReleaseCause::Rollback { to, failed_service: Some(_) } => newest = to,
            _ => break release.stable_release.or(remaining.next().map(|release| release.number)),
        }
    };
    target.ok_or_else(|| ReleaseError::NoEarlierRelease { app: app.to_owned() })
}

/// Selects the fingerprints that a rollback applies, from those of the files on disk.
///
/// A new fingerprint restarts its service. That is wanted if the files are those of the target
/// again. Other edits must not cause a restart, or a rollback would deploy them.
#[must_use]
pub fn fingerprints_to_apply(
    target: &ReleaseManifest,
    current: &ReleaseManifest,
    on_disk: &AppFingerprints,
) -> AppFingerprints {
    let AppFingerprints { mut builds, mut sources } = on_disk.clone();
    builds.retain(|name, build| {
        !current.builds.contains_key(name) || target.builds.get(name) == Some(build)
    });
    sources.retain(|name, files| {
        !current.sources.contains_key(name)
            || target.sources.get(name) == sources_digest(files).as_ref()
    });
    AppFingerprints { builds, sources }
}

/// Describes what a rollback to `target` does not restore, one line each.
///
/// `newest` has the newest versions of the target's configurations and secrets. Without `on_disk`,
/// the programs are assumed to be those of `current`.
#[must_use]
pub fn not_restored(
    target: &Release,
    current: &ReleaseManifest,
    newest: &Bindings,
    on_disk: Option<&AppFingerprints>,
) -> Vec<String> {
    let (app, number) = (&target.manifest.app, target.summary.number);
    let services = |filter: &dyn Fn(&Service) -> bool| {
        let selected = app.services.values().filter(|service| filter(service));
        let names: Vec<_> = selected.map(|service| service.name.as_str()).collect();
        (!names.is_empty()).then(|| names.join(", "))
    };
    let mut lines = Vec::new();
    let changed = changed_programs(&target.manifest, current, on_disk);
    let runs_from_disk = |service: &Service| service.digests().next().is_none();
    if let Some(names) =
        services(&|service| runs_from_disk(service) && changed.contains(&service.name))
    {
        lines.push(format!(
            "the program files or builds of {names}: they have changed since release {number}, and \
             new instances run them as they are now; restore them, and run `synod restart`"
        ));
    }
    if let Some(names) = services(&uses_caller_environment) {
        lines.push(format!(
            "the shell variables and env files of {names}: they keep their current values"
        ));
    }
    lines.extend(kept_versions(target, newest));
    if let Some(names) = services(&|service| !service.mounts().is_empty()) {
        lines.push(format!("the volumes and mounted files of {names}: they stay as they are"));
    }
    lines.push(match services(&|service| service.data.is_some()) {
        Some(names) => {
            format!("data: events, keys and the directories of {names} stay as they are")
        }
        None => "data: whatever the services have written stays as it is".to_owned(),
    });
    let file = if app.is_relocated() {
        "your manifest".to_owned()
    } else {
        format!("the file {}", app.path.display())
    };
    lines.push(format!("{file}: it is unchanged, and the next `synod up` applies it again"));
    lines
}

/// Returns the services whose build or source files differ from the target's, or are missing.
pub(crate) fn changed_programs<'a>(
    target: &'a ReleaseManifest,
    current: &ReleaseManifest,
    on_disk: Option<&AppFingerprints>,
) -> BTreeSet<&'a String> {
    let builds = on_disk.map_or(&current.builds, |on_disk| &on_disk.builds);
    let sources = |name: &str| match on_disk {
        Some(on_disk) => on_disk.sources.get(name).and_then(sources_digest),
        None => current.sources.get(name).cloned(),
    };
    let rebuilt = target.builds.iter().filter(|(name, old)| builds.get(*name) != Some(old));
    let edited = target.sources.iter().filter(|(name, old)| sources(name).as_ref() != Some(old));
    rebuilt.chain(edited).map(|(name, _)| name).collect()
}

pub(crate) fn uses_caller_environment(service: &Service) -> bool {
    !service.env_files.is_empty()
        || service.segments().any(|segment| matches!(segment, TemplateSegment::Env { .. }))
}

/// Describes the secrets, and the configurations of other apps, that have changed since `target`.
fn kept_versions(target: &Release, newest: &Bindings) -> Vec<String> {
    let Bindings { configs, secrets } = &target.summary.bindings;
    let shared = configs.iter().filter(|(_, old)| old.app != target.manifest.app.name);
    let configs = shared.filter_map(|(name, old)| {
        let subject = format!("configuration {} of app {}", old.name, old.app);
        Some((subject, old.version, newest.configs.get(name)?.version))
    });
    let secrets = secrets.iter().filter_map(|(name, old)| {
        Some((format!("secret {name}"), old.version, newest.secrets.get(name)?.version))
    });
    configs
        .chain(secrets)
        .filter(|(_, old, new)| old != new)
        .map(|(subject, old, new)| format!("{subject}: it stays at version {new} instead of {old}"))
        .collect()
}
