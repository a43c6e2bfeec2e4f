//! Decides whether a failed rollout can be reverted without an operator, and to which manifest.
//!
//! An error is the reason to halt instead. It completes "It was not reverted, because".

use std::collections::BTreeMap;

use synod_jobs::{AppRecord, ApplyParams};
use synod_placement::{Job, Rollout};
use synod_spec::{App, Kind, Service, TemplateSegment};

use crate::rollback::{changed_programs, uses_caller_environment};
use crate::{ReleaseCause, ReleaseManifest, ReleaseSummary};

/// Returns the number of the release to restore for the failed `rollout` of `service`.
pub fn target(
    service: &Service,
    rollout: &Rollout,
    releases: &[ReleaseSummary],
) -> Result<u64, String> {
    if rollout.overwrote_files {
        return Err("the service has no `image` or `artifact`, and its earlier files are gone; \
                    restore or fix them, and run `synod up`"
            .to_owned());
    }
    let is_kept = |number: &u64| releases.iter().any(|release| release.number == *number);
    let stable = rollout.stable_release.filter(is_kept).ok_or(
        "the stable version has no release; run `synod up` with the earlier manifest or a fix",
    )?;
    let later = releases.iter().filter(|release| release.number > stable);
    if let Some(proven) = later.filter_map(|it| it.stable_release).min().filter(|it| *it < stable) {
        return Err(format!(
            "release {stable} has a version of another service that was never promoted; run \
             `synod rollback {proven}`, or deploy a fix"
        ));
    }
    let remedy = format!("run `synod rollback {stable}`, or deploy a fix");
    if service.has_local_data() {
        return Err(format!("the new version may have changed the service's volumes; {remedy}"));
    }
    let unrelated = releases.iter().find(|release| {
        release.number > stable
            && !rollout.releases.contains(&release.number)
            && !matches!(release.cause, ReleaseCause::Secret { .. })
    });
    match unrelated {
        Some(ReleaseSummary { number, cause, .. }) => {
            Err(format!("that would also undo release {number} ({cause}); {remedy}"))
        }
        None => Ok(stable),
    }
}

/// Gives `stable` the current path of its manifest. Fails if the directory has changed, because the
/// services of `stable` refer to the old one.
pub fn follow_rename(stable: &mut App, current: &App) -> Result<(), String> {
    if stable.is_relocated() || current.is_relocated() {
        return Ok(());
    }
    if stable.path.parent() != current.path.parent() {
        return Err(format!(
            "the stable release was applied from another directory, as {}; run `synod up` with the \
             earlier version or a fix",
            stable.path.display()
        ));
    }
    stable.path.clone_from(&current.path);
    Ok(())
}

/// Returns the apply that restores `stable`, and the changed services that it leaves as they are.
/// Those are the ones with data, tasks such as migrations, and those whose files or variables are
/// gone.
pub fn restoring_apply(
    stable: &ReleaseManifest,
    record: &AppRecord,
    jobs: &[Job],
) -> Result<(ApplyParams, Vec<String>), String> {
    let overwritten = changed_programs(stable, &record.into(), None);
    let (mut app, mut builds, mut kept) = (stable.app.clone(), stable.builds.clone(), Vec::new());
    for (name, old) in &stable.app.services {
        let runs_on_apply = old.kind == Kind::Task && old.schedule.is_none();
        let Some(new) = record.app.services.get(name) else {
            if runs_on_apply || old.has_local_data() {
                return Err(format!("that would start {name} again, which may change data"));
            }
            if old.digests().next().is_none() && old.external.is_none()
                || uses_caller_environment(old)
            {
                return Err(format!("service {name} was removed, and its files may be gone"));
            }
            continue;
        };
        // A rollout keeps the stable version's environment.
        let has_environment = variable_sources(old) == variable_sources(new)
            || jobs.iter().any(|job| job.spec.name == *name && job.stable.is_some());
        let has_files = old.digests().next().is_some() || !overwritten.contains(name);
        if has_environment && has_files && !runs_on_apply && !new.has_local_data() {
            continue;
        }
        let fits = old.ports == new.ports
            && old.is_meshed() == new.is_meshed()
            && new.needs.iter().all(|need| stable.app.services.contains_key(&need.service));
        if !fits {
            return Err(format!("service {name} must stay, and does not fit the earlier manifest"));
        }
        kept.extend((old != new || !has_files).then(|| name.clone()));
        app.services.insert(name.clone(), new.clone());
        builds.remove(name);
    }
    let params = ApplyParams {
        app,
        builds,
        sources: BTreeMap::new(),
        orphan_after_ms: record.orphan_after_ms,
        force: false,
        // Stopped services stay stopped.
        on_save: true,
        skip_canary: false,
    };
    Ok((params, kept))
}

fn variable_sources(service: &Service) -> impl PartialEq {
    let variables = service.segments().filter(|it| matches!(it, TemplateSegment::Env { .. }));
    (&service.env_files, variables.collect::<Vec<_>>())
}
