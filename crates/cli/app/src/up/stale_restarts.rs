//! Restarts services that look unchanged to the daemon but may run stale code.
//!
//! The daemon compares source digests with those of the last `synod up`. After a crash, however,
//! the new instance reads the files that are on disk at that moment. If an edit is reverted later,
//! as when switching branches and back, the digests match although the instance runs the edit. A
//! file written after such a restart therefore counts as changed, unless the agent verified at the
//! restart that the sources matched. Tasks whose data is [lost](crate::lost_data) run again too.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use anyhow::Result;
use synod_client::AdminClient;
use synod_jobs::{ApplyPlan, PlanChange, PlanTarget, Sources};
use synod_spec::{App, Service};

use crate::lost_data::lost_data_owner;

/// Marks services that `plan` leaves unchanged for restart, if they may run stale code or depend on
/// lost data. Returns their names.
pub(super) async fn plan_restarts(
    client: &AdminClient,
    app: &App,
    sources: &BTreeMap<String, Sources>,
    services_without_data: &BTreeSet<String>,
    plan: &mut ApplyPlan,
) -> Result<Vec<String>> {
    let is_unchanged = |change: &PlanChange| *change == PlanChange::Unchanged;
    let rows = plan.rows.iter_mut();
    let mut rows = rows
        .filter(|row| row.target == PlanTarget::Service && is_unchanged(&row.change))
        .peekable();
    let mut marked_services = Vec::new();
    let status = match rows.peek() {
        Some(_) if !services_without_data.is_empty() => Some(client.app(&app.name).show().await?),
        _ => None,
    };
    for row in rows {
        let service = app.services.get(&row.name).zip(sources.get(&row.name));
        let started_ms = plan.restarted_at_ms.get(&row.name);
        let file = service.zip(started_ms).and_then(|((service, sources), started_ms)| {
            find_file_written_since(*started_ms, service, sources)
        });
        let owner = status
            .as_ref()
            .and_then(|status| lost_data_owner(status, &row.name, services_without_data));
        let reason = match (file, owner) {
            (Some(file), _) => {
                format!("{file} was written after the service restarted from a crash")
            }
            (None, Some(owner)) => rerun_reason(owner),
            (None, None) => continue,
        };
        row.change = PlanChange::Restart { reason };
        marked_services.push(row.name.clone());
    }
    Ok(marked_services)
}

/// Restarts the services that may run stale code, and marks them in `plan`. Does not check for lost
/// data.
pub(super) async fn restart_stale(
    client: &AdminClient,
    app: &App,
    sources: &BTreeMap<String, Sources>,
    plan: &mut ApplyPlan,
) -> Result<()> {
    for service in plan_restarts(client, app, sources, &BTreeSet::new(), plan).await? {
        client.app(&app.name).restart_service(&service, None).await?;
    }
    Ok(())
}

/// Records in `plan` the tasks that were rerun. `reruns` maps each task to the owner of the lost
/// data.
pub(super) fn record_reruns(reruns: &BTreeMap<String, String>, plan: &mut ApplyPlan) {
    for row in &mut plan.rows {
        if row.target == PlanTarget::Service
            && row.change == PlanChange::Unchanged
            && let Some(owner) = reruns.get(&row.name)
        {
            row.change = PlanChange::Restart { reason: rerun_reason(owner) };
        }
    }
}

fn rerun_reason(owner: &str) -> String {
    format!("the data of {owner} is gone")
}

/// Returns a source file written after `since_ms`. Skips built executables, which are compared by
/// digest.
fn find_file_written_since(since_ms: u64, service: &Service, sources: &Sources) -> Option<String> {
    let paths = sources.files.keys().chain(sources.trees.values().flat_map(BTreeMap::keys));
    let is_newer = |name: &&String| {
        fs::metadata(service.dir.join(name)).is_ok_and(|meta| {
            let is_built = service.build.is_some() && meta.permissions().mode() & 0o111 != 0;
            let changed_ms = meta.ctime() * 1000 + meta.ctime_nsec() / 1_000_000;
            !is_built && u64::try_from(changed_ms).is_ok_and(|changed_ms| changed_ms > since_ms)
        })
    };
    paths.into_iter().find(is_newer).cloned()
}
