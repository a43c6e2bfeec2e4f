//! `synod snapshot restore --data-only`: moves apps' data to another kind of installation.

use std::path::Path;
use std::{env, fs};

use anyhow::{Context, Result};
use synod_k8s::{INSTALLATION_KEY, names};
use synod_member::{Backup, Member, MemberOptions};
use synod_operation::{Failure, FailureKind};
use synod_store::{DeleteRange, KeyRange, Op, RangeRequest, SYNOD, Store, Txn};
use synod_sys::file::sync_directory;

/// The prefixes of the keys that describe nodes and their workloads.
const OMITTED: [&str; 14] = [
    "addresses/",
    "apps/",
    "cluster-nodes/",
    "data-slots/",
    "directories/",
    "external/",
    "instances/",
    "jobs/",
    INSTALLATION_KEY,
    "loops/",
    "node-addresses/",
    "nodes/",
    "registry/",
    "status/",
];

/// Returns whether this command runs in a server of `synod kube install`.
pub(super) fn is_pod(data_dir: &Path) -> bool {
    data_dir == Path::new(names::POD_DATA_DIR)
        && env::var("POD_NAME").is_ok_and(|name| name.starts_with(names::SERVERS))
}

/// Refuses a full restore into or out of Kubernetes, where the backup's jobs cannot run.
pub(super) fn require_same_platform(backup: &mut Backup, data_dir: &Path) -> Result<()> {
    let request = RangeRequest::new(SYNOD, KeyRange::key(INSTALLATION_KEY));
    let is_from_pod = backup.state_mut().range(&request).is_ok_and(|found| found.count > 0);
    if is_from_pod == is_pod(data_dir) {
        return Ok(());
    }
    let place = if is_from_pod { "on" } else { "outside" };
    let message = format!(
        "this backup was taken {place} Kubernetes, so its apps cannot continue here; add \
         --data-only to restore their events, keys and secrets, and then run `synod up`"
    );
    Err(Failure::new(FailureKind::Usage, message).into())
}

/// Deletes the omitted keys from the store in `staging`, and moves it to `store`.
pub(super) async fn finish(staging: &Path, store: &Path) -> Result<()> {
    let member = Member::open(MemberOptions::new(staging.to_owned()))?;
    let delete = |prefix| Op::Delete(DeleteRange::new(SYNOD, KeyRange::prefix(prefix)));
    let deleted = member.store().txn(Txn::new(OMITTED.map(delete).into())).await;
    member.shutdown().await;
    deleted.context("failed to remove the backup's nodes and jobs")?;
    // An empty store may have a lock file.
    let _ = fs::remove_file(store.join("lock"));
    fs::rename(staging, store).with_context(|| format!("cannot create {}", store.display()))?;
    Ok(store.parent().map_or(Ok(()), sync_directory)?)
}
