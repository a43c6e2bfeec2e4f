//! A new cluster begun with the snapshot of another.

use std::time::Duration;

use synod_base::{ClusterId, Position};
use synod_keyspace::{Command, Op, Put, RecordSelector, Txn};
use synod_replica::{
    Backup, BackupError, BootstrapConfig, DirectoryImage, Input, MachineResponse, Membership,
    Options, ReadConsistency, StoreIdentity,
};
use synod_wal::{DiskOp, FileName, ModelDisk};

use crate::cluster::{Cluster, group, member};
use crate::world::{DiskImage, SYNOD, append, stored};

fn put(key: &str) -> Command {
    Command::Txn(Txn::new(vec![Op::Put(Put::new(SYNOD, key, "value"))]))
}

/// A cluster with some keys, and the bytes of a snapshot that one of its members has cut.
fn snapshot() -> Vec<u8> {
    let mut cluster = Cluster::new(1, Options { feature_level: 4, ..group() });
    cluster.apply(Command::RaiseFeatures { level: 4 });
    for n in 0..20 {
        cluster.apply(put(&format!("key-{n:02}")));
        cluster.apply(append("stream", &format!("{n:0200}")));
    }
    let index = cluster.snapshot(member(1));
    let disk = &cluster.node(member(1)).disk;
    let read = |file, offset, len| DiskImage(disk).read(file, offset, len);
    let mut bytes = read(FileName::Snapshot(index), 0, usize::MAX).expect("it is there");
    let records =
        synod_replica::snapshot_records(|offset, len| read(FileName::Snapshot(index), offset, len));
    for (file, len) in records.expect("it is whole") {
        let len = usize::try_from(len).expect("small");
        bytes.extend(read(file, 0, len).expect("it is there"));
    }
    bytes
}

fn read(bytes: &[u8]) -> Result<Backup, BackupError> {
    let bytes = bytes.to_vec();
    Backup::read(move |offset, len| {
        let from = usize::try_from(offset).expect("small").min(bytes.len());
        Ok::<_, String>(bytes[from..(from.saturating_add(len)).min(bytes.len())].to_vec())
    })
}

fn execute(disk: &mut ModelDisk, batches: impl Iterator<Item = Result<Vec<DiskOp>, BackupError>>) {
    batches.flat_map(|ops| ops.expect("it can be read")).for_each(|op| disk.execute(&op));
}

#[test]
fn a_new_cluster_goes_on_from_the_backup() {
    let bytes = snapshot();
    let membership = Membership::new([member(7), member(8), member(9)]);
    let mut cluster = Cluster::new(0, Options { feature_level: 4, ..group() });
    for number in [7, 8, 9] {
        let mut backup = read(&bytes).expect("whole");
        assert_eq!(backup.membership(), &Membership::new([member(1)]));
        backup.skip_revisions(1000);
        let identity = StoreIdentity { cluster: ClusterId::new(0xc1), member: member(number) };
        let fresh = BootstrapConfig { identity, membership: membership.clone() };
        let mut disk = ModelDisk::new();
        execute(&mut disk, backup.into_restore_ops(&group(), fresh));
        cluster.add_with_disk(member(number), &Membership::default(), disk);
    }
    let changed = cluster.apply(put("new")).changed;
    assert!(changed[0].1.get() > 1020, "{changed:?}");
    for number in [7, 8, 9] {
        assert_eq!(cluster.value(member(number), "key-19").as_deref(), Some("value"));
    }
    // The old cluster may have had some up to there, which somebody remembers.
    assert_eq!(after(&mut cluster, 25), (vec![], 1020));
    cluster.apply(append("stream", "new"));
    assert_eq!(after(&mut cluster, 25), (vec![1021], 1021));
    let (mut positions, mut next) = after(&mut cluster, 0);
    while next < 1021 {
        let (more, to) = after(&mut cluster, next);
        positions.extend(more);
        next = to;
    }
    assert_eq!(positions, (1..=20).chain([1021]).collect::<Vec<_>>());
    cluster.run_for(Duration::from_secs(1));
    cluster.converge();
    let streams = stored(&cluster.node(member(7)).disk);
    assert_eq!(
        streams.iter().map(|record| record.revision.get()).collect::<Vec<_>>(),
        (1..=21).collect::<Vec<_>>()
    );
}

/// The positions of a page of records, and where the next begins.
fn after(cluster: &mut Cluster, position: u64) -> (Vec<u64>, u64) {
    let (token, keyspace, consistency) = (cluster.token(), SYNOD, ReadConsistency::Linearizable);
    let pick = RecordSelector::After(Position::new(position));
    let bytes_max = 1 << 20;
    cluster.give(member(7), Input::ReadRecords { token, keyspace, pick, bytes_max, consistency });
    match cluster.answer(token) {
        Ok(MachineResponse::Records { records, next, .. }) => {
            (records.iter().map(|record| record.position.get()).collect(), next.get())
        }
        other => panic!("records answered with {other:?}"),
    }
}

#[test]
fn a_damaged_or_cut_file_is_no_backup() {
    let bytes = snapshot();
    for at in (0..bytes.len()).step_by(97) {
        let mut damaged = bytes.clone();
        damaged[at] ^= 1;
        assert!(read(&damaged).is_err(), "byte {at}");
        assert!(read(&bytes[..at]).is_err(), "cut at {at}");
    }
    assert!(read(&[&bytes[..], b"x"].concat()).is_err());
    assert!(read(&[&bytes[..], &[0; 511]].concat()).is_ok(), "a sector was filled up");
    assert!(read(&[&bytes[..], &[0; 512]].concat()).is_err());
}
