//! Simulates disaster recovery: starts a new single-member cluster from a backup, or forces one
//! from a surviving member's directory.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_base::{ClusterId, MemberId, Revision, Time};
use synod_keyspace::{KeyRange, RangeRequest};
use synod_raft::Membership;
use synod_record::{FileEndState, Script, Successor};
use synod_replica::{
    Backup, BootstrapConfig, Replica, SalvageError, SalvagedBackup, StoreIdentity, salvage,
    snapshot_records,
};
use synod_wal::{FileName, ModelDisk};

use super::calls::{KEYSPACE, decode_read};
use super::{ModelDirectory, file_end_state, options};

/// The gap between the old cluster's revisions and the new one's, so that no revision is reused.
/// Production uses the same value.
const REVISIONS_SKIPPED: u64 = 1 << 40;

/// Restores the disk's newest snapshot and returns the new member's record files, or `None` if
/// there is no snapshot.
pub(super) fn restored_record_files(
    disk: &ModelDisk,
    script: &Script,
) -> Option<Result<Vec<FileEndState>, String>> {
    let started = newest_backup(disk)?.and_then(|backup| bootstrap(backup, script));
    Some(started.map(|(replica, disk)| {
        replica.record_files().map(|(name, len)| file_end_state(&disk, name, len, true)).collect()
    }))
}

/// Restores a cluster from the disk's newest snapshot, if there is one.
pub(super) fn restore(disk: &ModelDisk, script: &Script) -> Option<Result<Successor, String>> {
    Some(newest_backup(disk)?.and_then(|backup| start_successor(backup, None, script)))
}

/// Forces a cluster from a disk. Returns `None` if its log is empty.
pub(super) fn force(disk: ModelDisk, script: &Script) -> Option<Result<Successor, String>> {
    match salvage(&options(script), ModelDirectory(disk)) {
        Ok(SalvagedBackup { backup, report }) => {
            Some(start_successor(backup, Some(report.uncertain_entries), script))
        }
        Err(SalvageError::Empty) => None,
        Err(error) => Some(Err(error.to_string())),
    }
}

fn newest_backup(disk: &ModelDisk) -> Option<Result<Backup, String>> {
    let is_snapshot = |file: &FileName| matches!(file, FileName::Snapshot(_));
    let newest = disk.files().into_iter().filter(is_snapshot).max()?;
    Some(parse_backup(backup_bytes(disk, newest)))
}

/// Concatenates the snapshot and the record files that it refers to.
fn backup_bytes(disk: &ModelDisk, snapshot: FileName) -> Vec<u8> {
    let read = |file, offset, len| disk.read(file, offset, len).ok_or("failed to read the file");
    let record_files =
        snapshot_records(|offset, len| read(snapshot, offset, len)).unwrap_or_default();
    let parts = [(snapshot, u64::MAX)].into_iter().chain(record_files);
    let bytes = parts
        .filter_map(|(file, len)| read(file, 0, usize::try_from(len).unwrap_or(usize::MAX)).ok());
    bytes.flatten().collect()
}

fn parse_backup(bytes: Vec<u8>) -> Result<Backup, String> {
    let read = move |offset: u64, len: usize| {
        let from = usize::try_from(offset).map_or(bytes.len(), |from| from.min(bytes.len()));
        Ok::<_, String>(bytes[from..from.saturating_add(len).min(bytes.len())].to_vec())
    };
    Backup::read(read).map_err(|error| error.to_string())
}

fn start_successor(
    mut backup: Backup,
    uncertain_entries: Option<u64>,
    script: &Script,
) -> Result<Successor, String> {
    let last_entry = backup.position();
    let revisions: BTreeMap<String, Revision> =
        backup.keyspaces().map(|(name, stats)| (name.to_owned(), stats.revision)).collect();
    backup.skip_revisions(REVISIONS_SKIPPED);
    let (replica, _) = bootstrap(backup, script)?;
    let keyspaces = replica.keyspaces();
    let name = keyspaces.names().find(|(id, _)| *id == KEYSPACE);
    let inherited_revision = name.map_or(Revision::ZERO, |(_, name)| revisions[name]);
    let found = keyspaces.range(&RangeRequest::new(KEYSPACE, KeyRange::all())).ok();
    let revision = found.as_ref().map_or(Revision::ZERO, |found| found.revision);
    let reads =
        found.iter().flat_map(|found| &found.kvs).filter_map(|kv| decode_read(kv)).collect();
    Ok(Successor { last_entry, uncertain_entries, inherited_revision, revision, reads })
}

fn bootstrap(backup: Backup, script: &Script) -> Result<(Replica, ModelDisk), String> {
    let member = MemberId::new(1);
    let identity = StoreIdentity { cluster: ClusterId::new(script.seed | 1 << 63), member };
    let bootstrap_config = BootstrapConfig { identity, membership: Membership::new([member]) };
    let (options, mut disk) = (options(script), ModelDisk::new());
    for ops in backup.into_restore_ops(&options, bootstrap_config.clone()) {
        ops.map_err(|error| error.to_string())?.iter().for_each(|op| disk.execute(op));
    }
    let now = Time::ZERO + Duration::from_secs(1);
    let opened = Replica::open(now, options, bootstrap_config, script.seed, &ModelDirectory(&disk));
    let (replica, _) = opened.map_err(|error| error.to_string())?;
    Ok((replica, disk))
}
