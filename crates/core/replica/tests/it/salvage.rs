//! Tests of salvaging a backup from one directory and its whole log.

use std::time::Duration;

use synod_base::{ClusterId, LogPosition, MemberId};
use synod_keyspace::Command;
use synod_replica::{
    Backup, BootstrapConfig, DirectoryImage, ImageReadError, Membership, ReplicaOptions,
    SalvageError, SalvagedBackup, StoreIdentity, salvage,
};
use synod_wal::{DiskOp, FileName, ModelDisk};

use crate::cluster::{ReplicaCluster, cluster_options, member};
use crate::fixture::{DiskImage, append, put, stored_records};

struct OwnedDiskImage(ModelDisk);

impl DirectoryImage for OwnedDiskImage {
    fn files(&self) -> Vec<FileName> {
        self.0.files()
    }

    fn read(&self, file: FileName, offset: u64, len: usize) -> Result<Vec<u8>, ImageReadError> {
        DiskImage(&self.0).read(file, offset, len)
    }
}

fn options() -> ReplicaOptions {
    ReplicaOptions { feature_level: 4, ..cluster_options() }
}

/// Returns the disk of an isolated leader whose log ends with an unreplicated record and key.
fn isolated_leader_disk() -> ModelDisk {
    let mut cluster = ReplicaCluster::new(3, options());
    cluster.apply(Command::RaiseFeatures { level: 4 });
    for n in 0..20 {
        cluster.apply(put(&format!("key-{n}"), "acknowledged"));
        cluster.apply(append("stream", &format!("{n:0200}")));
        if n == 10 {
            let leader = cluster.elect();
            cluster.snapshot(leader);
        }
    }
    let leader: MemberId = cluster.elect();
    cluster.isolate(leader);
    cluster.propose(leader, append("stream", "in no file of records"));
    cluster.propose(leader, put("last", "never acknowledged"));
    cluster.run_for(Duration::from_millis(100));
    cluster.node(leader).disk.clone()
}

fn restore_cluster(backup: Backup) -> ReplicaCluster {
    let identity = StoreIdentity { cluster: ClusterId::new(0xc1), member: member(7) };
    let bootstrap = BootstrapConfig { identity, membership: Membership::new([member(7)]) };
    let mut disk = ModelDisk::new();
    for ops in backup.into_restore_ops(&options(), bootstrap) {
        ops.expect("read backup").iter().for_each(|op| disk.execute(op));
    }
    let mut cluster = ReplicaCluster::new(0, options());
    cluster.add_with_disk(member(7), &Membership::default(), disk);
    cluster.elect();
    cluster
}

fn assert_complete(backup: Backup) {
    let mut cluster = restore_cluster(backup);
    assert_eq!(cluster.value(member(7), "key-19").as_deref(), Some("acknowledged"));
    assert_eq!(cluster.value(member(7), "last").as_deref(), Some("never acknowledged"));
    assert_eq!(stored_records(&cluster.node(member(7)).disk).len(), 21);
}

#[test]
fn applies_whole_log_and_reports_uncertain_tail() {
    let SalvagedBackup { backup, report } =
        salvage(&options(), OwnedDiskImage(isolated_leader_disk())).expect("directory is intact");
    assert_eq!((report.last, backup.membership().voters().len()), (backup.position(), 3));
    assert!((2..=20).contains(&report.uncertain_entries), "{report:?}");
    assert_eq!((report.log_corruption, report.lost_up_to), (None, LogPosition::ZERO));
    assert_complete(backup);
}

#[test]
fn salvaged_backup_round_trips_through_file() {
    let SalvagedBackup { backup, .. } =
        salvage(&options(), OwnedDiskImage(isolated_leader_disk())).expect("directory is intact");
    let (len, parts) = backup.into_file((&options()).into());
    let bytes: Vec<u8> = parts.flat_map(|part| part.expect("read backup")).collect();
    assert_eq!(bytes.len() as u64, len);
    let read = Backup::read(move |offset, len| {
        let rest = bytes.iter().skip(usize::try_from(offset).expect("fits in usize"));
        Ok::<_, String>(rest.take(len).copied().collect())
    });
    assert_complete(read.expect("decode backup"));
}

/// A normal startup rejects this directory, since the term and vote may be lost.
#[test]
fn salvages_log_without_newest_segment() {
    let mut disk = isolated_leader_disk();
    let intact =
        salvage(&options(), OwnedDiskImage(disk.clone())).expect("directory is intact").report;
    let sequence = |file: FileName| match file {
        FileName::Segment { sequence, .. } => Some((sequence, file)),
        _ => None,
    };
    let newest = disk.files().into_iter().filter_map(sequence).max_by_key(|(nth, _)| *nth);
    disk.execute(&DiskOp::Remove { file: newest.expect("there is a log").1 });
    let report = salvage(&options(), OwnedDiskImage(disk)).expect("a snapshot is left").report;
    assert!(report.log_corruption.is_some() && report.last < intact.last, "{report:?}");
    assert!(report.lost_up_to > report.last, "{report:?}");
}

#[test]
fn rejects_empty_directory() {
    let error =
        salvage(&options(), OwnedDiskImage(ModelDisk::new())).expect_err("directory is empty");
    assert_eq!(error, SalvageError::Empty);
}
