//! Tests of restoring a new cluster from another cluster's snapshot.

use std::time::Duration;

use synod_base::{ClusterId, Position};
use synod_keyspace::{Command, Op, Put, RecordSelector, Txn};
use synod_replica::{
    Backup, BackupError, BootstrapConfig, DirectoryImage, MachineResponse, Membership,
    ReadConsistency, ReplicaInput, ReplicaOptions, StoreIdentity,
};
use synod_wal::{DiskOp, FileName, ModelDisk};

use crate::cluster::{ReplicaCluster, cluster_options, member};
use crate::fixture::{DiskImage, SYNOD, append, stored_records};

fn put(key: &str) -> Command {
    Command::Txn(Txn::new(vec![Op::Put(Put::new(SYNOD, key, "value"))]))
}

/// Returns a backup of a one-member cluster with 20 keys and 20 records.
fn backup_bytes() -> Vec<u8> {
    let mut cluster =
        ReplicaCluster::new(1, ReplicaOptions { feature_level: 4, ..cluster_options() });
    cluster.apply(Command::RaiseFeatures { level: 4 });
    for n in 0..20 {
        cluster.apply(put(&format!("key-{n:02}")));
        cluster.apply(append("stream", &format!("{n:0200}")));
    }
    let index = cluster.snapshot(member(1));
    let disk = &cluster.node(member(1)).disk;
    let read = |file, offset, len| DiskImage(disk).read(file, offset, len);
    let mut bytes = read(FileName::Snapshot(index), 0, usize::MAX).expect("read snapshot");
    let records =
        synod_replica::snapshot_records(|offset, len| read(FileName::Snapshot(index), offset, len));
    for (file, len) in records.expect("snapshot is intact") {
        let len = usize::try_from(len).expect("fits in usize");
        bytes.extend(read(file, 0, len).expect("read record file"));
    }
    bytes
}

fn read_backup(bytes: &[u8]) -> Result<Backup, BackupError> {
    let bytes = bytes.to_vec();
    Backup::read(move |offset, len| {
        let from = usize::try_from(offset).expect("fits in usize").min(bytes.len());
        Ok::<_, String>(bytes[from..(from.saturating_add(len)).min(bytes.len())].to_vec())
    })
}

fn execute(disk: &mut ModelDisk, batches: impl Iterator<Item = Result<Vec<DiskOp>, BackupError>>) {
    batches.flat_map(|ops| ops.expect("read backup")).for_each(|op| disk.execute(&op));
}

#[test]
fn restores_cluster_from_backup() {
    let bytes = backup_bytes();
    let membership = Membership::new([member(7), member(8), member(9)]);
    let mut cluster =
        ReplicaCluster::new(0, ReplicaOptions { feature_level: 4, ..cluster_options() });
    for number in [7, 8, 9] {
        let mut backup = read_backup(&bytes).expect("read backup");
        assert_eq!(backup.membership(), &Membership::new([member(1)]));
        backup.skip_revisions(1000);
        let identity = StoreIdentity { cluster: ClusterId::new(0xc1), member: member(number) };
        let bootstrap = BootstrapConfig { identity, membership: membership.clone() };
        let mut disk = ModelDisk::new();
        execute(&mut disk, backup.into_restore_ops(&cluster_options(), bootstrap));
        cluster.add_with_disk(member(number), &Membership::default(), disk);
    }
    let changed = cluster.apply(put("new")).changed;
    assert!(changed[0].1.get() > 1020, "{changed:?}");
    for number in [7, 8, 9] {
        assert_eq!(cluster.value(member(number), "key-19").as_deref(), Some("value"));
    }
    // These positions are skipped, because clients may have seen them in the old cluster.
    assert_eq!(page_after(&mut cluster, 25), (vec![], 1020));
    cluster.apply(append("stream", "new"));
    assert_eq!(page_after(&mut cluster, 25), (vec![1021], 1021));
    let (mut positions, mut next) = page_after(&mut cluster, 0);
    while next < 1021 {
        let (more, to) = page_after(&mut cluster, next);
        positions.extend(more);
        next = to;
    }
    assert_eq!(positions, (1..=20).chain([1021]).collect::<Vec<_>>());
    cluster.run_for(Duration::from_secs(1));
    cluster.converge();
    let streams = stored_records(&cluster.node(member(7)).disk);
    assert_eq!(
        streams.iter().map(|record| record.revision.get()).collect::<Vec<_>>(),
        (1..=21).collect::<Vec<_>>()
    );
}

/// Returns the positions in one page of records, and the cursor for the next page.
fn page_after(cluster: &mut ReplicaCluster, position: u64) -> (Vec<u64>, u64) {
    let (token, keyspace, consistency) = (cluster.token(), SYNOD, ReadConsistency::Linearizable);
    let selector = RecordSelector::After(Position::new(position));
    let bytes_max = 1 << 20;
    cluster.enqueue(
        member(7),
        ReplicaInput::ReadRecords { token, keyspace, selector, bytes_max, consistency },
    );
    match cluster.wait_for_response(token) {
        Ok(MachineResponse::Records { records, next, .. }) => {
            (records.iter().map(|record| record.position.get()).collect(), next.get())
        }
        other => panic!("unexpected response to a record read: {other:?}"),
    }
}

#[test]
fn rejects_corrupt_or_truncated_backup() {
    let bytes = backup_bytes();
    for offset in (0..bytes.len()).step_by(97) {
        let mut corrupt = bytes.clone();
        corrupt[offset] ^= 1;
        assert!(read_backup(&corrupt).is_err(), "byte {offset}");
        assert!(read_backup(&bytes[..offset]).is_err(), "cut at {offset}");
    }
    assert!(read_backup(&[&bytes[..], b"x"].concat()).is_err());
    assert!(read_backup(&[&bytes[..], &[0; 511]].concat()).is_ok(), "sector padding is allowed");
    assert!(read_backup(&[&bytes[..], &[0; 512]].concat()).is_err());
}
