//! A backup of one directory, with its whole log.

use std::time::Duration;

use synod_base::{ClusterId, LogPosition, MemberId};
use synod_keyspace::Command;
use synod_replica::{
    Backup, BootstrapConfig, DirectoryImage, ImageReadError, Membership, Options, Salvage,
    SalvageError, StoreIdentity, salvage,
};
use synod_wal::{DiskOp, FileName, ModelDisk};

use crate::cluster::{Cluster, group, member};
use crate::world::{DiskImage, append, put, stored};

struct Owned(ModelDisk);

impl DirectoryImage for Owned {
    fn files(&self) -> Vec<FileName> {
        self.0.files()
    }

    fn read(&self, file: FileName, offset: u64, len: usize) -> Result<Vec<u8>, ImageReadError> {
        DiskImage(&self.0).read(file, offset, len)
    }
}

fn options() -> Options {
    Options { feature_level: 4, ..group() }
}

/// The disk of a leader that was cut off. Its log ends with a key and a record that nobody else has.
fn survivor() -> ModelDisk {
    let mut cluster = Cluster::new(3, options());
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
    cluster.cut(leader);
    cluster.propose(leader, append("stream", "in no file of records"));
    cluster.propose(leader, put("last", "never acknowledged"));
    cluster.run_for(Duration::from_millis(100));
    cluster.node(leader).disk.clone()
}

fn begin(backup: Backup) -> Cluster {
    let identity = StoreIdentity { cluster: ClusterId::new(0xc1), member: member(7) };
    let fresh = BootstrapConfig { identity, membership: Membership::new([member(7)]) };
    let mut disk = ModelDisk::new();
    for ops in backup.into_restore_ops(&options(), fresh) {
        ops.expect("it can be read").iter().for_each(|op| disk.execute(op));
    }
    let mut cluster = Cluster::new(0, options());
    cluster.add_with_disk(member(7), &Membership::default(), disk);
    cluster.elect();
    cluster
}

fn check_whole(backup: Backup) {
    let mut cluster = begin(backup);
    assert_eq!(cluster.value(member(7), "key-19").as_deref(), Some("acknowledged"));
    assert_eq!(cluster.value(member(7), "last").as_deref(), Some("never acknowledged"));
    assert_eq!(stored(&cluster.node(member(7)).disk).len(), 21);
}

#[test]
fn the_whole_log_is_applied_and_its_end_is_in_doubt() {
    let Salvage { backup, report } = salvage(&options(), Owned(survivor())).expect("it is whole");
    assert_eq!((report.last, backup.membership().voters().len()), (backup.position(), 3));
    assert!((2..=20).contains(&report.uncertain), "{report:?}");
    assert_eq!((report.log_damage, report.lost), (None, LogPosition::ZERO));
    check_whole(backup);
}

#[test]
fn a_salvaged_state_makes_a_backup_file() {
    let Salvage { backup, .. } = salvage(&options(), Owned(survivor())).expect("it is whole");
    let (len, parts) = backup.into_file((&options()).into());
    let bytes: Vec<u8> = parts.flat_map(|part| part.expect("it can be read")).collect();
    assert_eq!(bytes.len() as u64, len);
    let read = Backup::read(move |offset, len| {
        let rest = bytes.iter().skip(usize::try_from(offset).expect("small"));
        Ok::<_, String>(rest.take(len).copied().collect())
    });
    check_whole(read.expect("it is a backup"));
}

/// A start refuses this directory, since term and vote may be lost.
#[test]
fn a_log_without_its_newest_segment_is_applied_as_far_as_it_goes() {
    let mut disk = survivor();
    let whole = salvage(&options(), Owned(disk.clone())).expect("it is whole").report;
    let sequence = |file: FileName| match file {
        FileName::Segment { sequence, .. } => Some((sequence, file)),
        _ => None,
    };
    let newest = disk.files().into_iter().filter_map(sequence).max_by_key(|(nth, _)| *nth);
    disk.execute(&DiskOp::Remove { file: newest.expect("there is a log").1 });
    let report = salvage(&options(), Owned(disk)).expect("a snapshot is left").report;
    assert!(report.log_damage.is_some() && report.last < whole.last, "{report:?}");
    assert!(report.lost > report.last, "{report:?}");
}

#[test]
fn an_empty_directory_gives_nothing() {
    let error = salvage(&options(), Owned(ModelDisk::new())).expect_err("nothing is there");
    assert_eq!(error, SalvageError::Empty);
}
