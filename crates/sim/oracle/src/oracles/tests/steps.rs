//! How much a member may want done in a step.

use synod_base::{ClusterId, MemberId, Ticket, Time};
use synod_record::{Observation, Observer};
use synod_replica::{
    BootstrapConfig, DirectoryImage, ImageReadError, Membership, Replica, ReplicaOptions,
    ReplicaOutput, StoreIdentity,
};
use synod_wal::FileName;

use super::story::{Story, Told, objector};
use crate::bounds::OUTPUTS_MAX;

/// An empty directory.
struct Empty;

impl DirectoryImage for Empty {
    fn files(&self) -> Vec<FileName> {
        Vec::new()
    }

    fn read(&self, file: FileName, _: u64, _: usize) -> Result<Vec<u8>, ImageReadError> {
        Err(ImageReadError {
            file,
            reason: "there is no such file".to_owned(),
            is_corruption: false,
        })
    }
}

fn step(wanted: usize) -> Told {
    let member = MemberId::new(1);
    let identity = StoreIdentity { cluster: ClusterId::new(7), member };
    let fresh = BootstrapConfig { identity, membership: Membership::new([member]) };
    let (replica, _) = Replica::open(Time::ZERO, ReplicaOptions::default(), fresh, 1, &Empty)
        .expect("an empty directory opens");
    let mut story = Story::new();
    let started = Observation::Started { member, replica: &replica };
    story.oracles.observe(Time::ZERO, &started).expect("a fresh member");
    let read = ReplicaOutput::DiskRead {
        ticket: Ticket::new(1),
        file: FileName::Format,
        offset: 0,
        len: 1,
    };
    let outputs = vec![read; wanted];
    story
        .oracles
        .observe(Time::ZERO, &Observation::Stepped { member, replica: &replica, outputs: &outputs })
}

#[test]
fn a_step_that_wants_too_much_is_seen() {
    step(OUTPUTS_MAX).expect("much, but bounded");
    assert_eq!(objector(step(OUTPUTS_MAX + 1)), "bounds");
}
