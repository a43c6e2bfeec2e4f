//! Tests of disk failures and corrupt directories.

use synod_replica::{BootstrapConfig, Error, MachineOpenError, Membership, ReplicaInput};
use synod_wal::{FileName, ModelDisk};

use crate::fixture::{ReplicaFixture, put, seconds, small_options, without_snapshots};

#[test]
fn disk_failure_halts_and_fails_requests() {
    let mut node = ReplicaFixture::new(small_options());
    node.apply(put("a", "1")).expect("applied");
    let pending = node.put("b", "2");
    let queued = node.put("c", "3");
    node.step(ReplicaInput::DiskFailed { reason: "wal-1: no space left".into() });
    assert_eq!(node.halted.as_deref(), Some("wal-1: no space left"));
    for token in [pending, queued] {
        assert!(matches!(node.replies[&token], Err(Error::Unknown { .. })));
    }
    let later = node.put("d", "4");
    let Err(Error::Stopped { reason }) = &node.replies[&later] else { panic!("not refused") };
    assert!(reason.contains("no space left"));
    assert_eq!(node.replica.next_timeout(), None);
}

#[test]
fn rejects_unsupported_format_version() {
    let mut node = ReplicaFixture::new(small_options());
    node.finish_jobs();
    for found in [1, 9] {
        let mut disk = node.disk.clone();
        disk.damage(FileName::Format, |bytes| bytes[8] = found);
        let error =
            ReplicaFixture::open(small_options(), disk, seconds(2)).expect_err("another format");
        let found = found.into();
        assert_eq!(error, MachineOpenError::UnsupportedVersion { found, supported: 3 });
        assert!(error.to_string().contains("the release that wrote it"), "{error}");
    }
}

#[test]
fn reports_corrupt_or_missing_format_file() {
    let mut node = ReplicaFixture::new(small_options());
    node.finish_jobs();
    let mut corrupt = node.disk.clone();
    corrupt.damage(FileName::Format, |bytes| bytes[13] ^= 1);
    let error = ReplicaFixture::open(small_options(), corrupt, seconds(2)).expect_err("damaged");
    assert!(error.to_string().contains("synod.format"), "{error}");
    node.disk.lose_file(FileName::Format);
    let error = node.reopen().expect_err("missing");
    assert!(matches!(error, MachineOpenError::MissingFormat { .. }), "{error}");
}

#[test]
fn reports_corrupt_log_without_writing() {
    let mut node = ReplicaFixture::new(without_snapshots());
    for n in 0..8 {
        node.apply(put(&n.to_string(), "x")).expect("applied");
    }
    let segment = *node
        .disk
        .files()
        .iter()
        .find(|file| matches!(file, FileName::Segment { .. }))
        .expect("a segment");
    node.disk.damage(segment, |bytes| bytes[300] ^= 1);
    let before: Vec<FileName> = node.disk.files();
    let disk = node.disk.clone();
    let error = node.reopen().expect_err("damaged");
    assert!(matches!(error, MachineOpenError::Log(_)), "{error}");
    assert_eq!(disk.files(), before);
}

#[test]
fn stored_identity_overrides_bootstrap() {
    let node = ReplicaFixture::new(small_options());
    let mut node = node;
    node.finish_jobs();
    let identity = synod_replica::StoreIdentity {
        cluster: synod_base::ClusterId::new(99),
        member: synod_base::MemberId::new(99),
    };
    let other_bootstrap =
        BootstrapConfig { identity, membership: Membership::new([identity.member]) };
    let image = crate::fixture::DiskImage(&node.disk);
    let (replica, _) =
        synod_replica::Replica::open(seconds(3), small_options(), other_bootstrap, 7, &image)
            .expect("intact");
    assert!(replica.raft().membership().is_only_voter(crate::fixture::IDENTITY.member));
    assert_eq!(replica.identity(), crate::fixture::IDENTITY);
    assert!(!replica.recovery_report().is_new);
    assert!(
        ReplicaFixture::open(small_options(), ModelDisk::new(), seconds(1))
            .expect("new")
            .replica
            .recovery_report()
            .is_new
    );
}
