//! Tests the limit on a step's outputs.

use synod_base::{ClusterId, MemberId, Ticket, Time};
use synod_record::{Observation, Observer};
use synod_replica::{
    BootstrapConfig, DirectoryImage, ImageReadError, Membership, Replica, ReplicaOptions,
    ReplicaOutput, StoreIdentity,
};
use synod_wal::FileName;

use super::harness::{CheckResult, OracleHarness, failed_oracle};
use crate::bounds::OUTPUTS_MAX;

struct EmptyDirectory;

impl DirectoryImage for EmptyDirectory {
    fn files(&self) -> Vec<FileName> {
        Vec::new()
    }

    fn read(&self, file: FileName, _: u64, _: usize) -> Result<Vec<u8>, ImageReadError> {
        Err(ImageReadError { file, reason: "file not found".to_owned(), is_corruption: false })
    }
}

fn step(output_count: usize) -> CheckResult {
    let member = MemberId::new(1);
    let identity = StoreIdentity { cluster: ClusterId::new(7), member };
    let bootstrap = BootstrapConfig { identity, membership: Membership::new([member]) };
    let (replica, _) =
        Replica::open(Time::ZERO, ReplicaOptions::default(), bootstrap, 1, &EmptyDirectory)
            .expect("an empty directory opens");
    let mut harness = OracleHarness::new();
    let started = Observation::Started { member, replica: &replica };
    harness.oracles.observe(Time::ZERO, &started).expect("a fresh member");
    let read = ReplicaOutput::DiskRead {
        ticket: Ticket::new(1),
        file: FileName::Format,
        offset: 0,
        len: 1,
    };
    let outputs = vec![read; output_count];
    harness
        .oracles
        .observe(Time::ZERO, &Observation::Stepped { member, replica: &replica, outputs: &outputs })
}

#[test]
fn detects_too_many_outputs() {
    step(OUTPUTS_MAX).expect("the limit is allowed");
    assert_eq!(failed_oracle(step(OUTPUTS_MAX + 1)), "bounds");
}
