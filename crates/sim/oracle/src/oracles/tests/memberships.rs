//! Which membership members go by behind a snapshot, and which one a snapshot brings.

use synod_base::{Bytes, Encode, LogIndex, MemberId, decode_all, encode_to_vec};
use synod_raft::{Membership, MessageBody, SnapshotMeta};

use super::story::{FakeLog, Frame, Story, Told, at, objector, voters};
use crate::cluster::State;

/// Member 4 is taking the place of member 3.
fn joint() -> Membership {
    let list = |members: &[u64]| -> Vec<MemberId> {
        members.iter().map(|member| MemberId::new(*member)).collect()
    };
    let mut bytes = encode_to_vec(&list(&[1, 2, 4]));
    list(&[1, 2, 3]).encode(&mut bytes);
    list(&[]).encode(&mut bytes);
    decode_all(&bytes).expect("a membership")
}

/// Three members; the first leads. The second entry makes the membership joint and is committed.
fn changed() -> (Story, FakeLog) {
    let mut story = Story::new();
    let empty = FakeLog::new(&[]);
    for member in 1..=3 {
        story.start(member, empty.follower(0, 0), &empty).expect("a fresh member");
        story.persist(member, &[Frame::HardState(1, Some(1))]);
    }
    let log = FakeLog::new(&[1, 1]).setting(2, joint());
    for member in [1, 2] {
        story.persist(member, &[Frame::Entry(at(1, 1)), Frame::Entry(at(2, 1))]);
    }
    story.step(1, log.leader(1, 0), &log).expect("a change of the membership");
    story.step(1, log.leader(1, 2), &log).expect("it is committed");
    (story, log)
}

fn send(index: u64, membership: Membership) -> Told {
    let (mut story, _) = changed();
    let snapshot = SnapshotMeta { position: at(index, 1), membership, len: 1, checksum: 0 };
    let bytes = Bytes::from(&[0][..]);
    story.send(1, 3, 1, MessageBody::SnapshotChunk { snapshot, offset: 0, digest: 0, bytes })
}

/// Member `member` has started behind a snapshot of both entries.
fn restore(member: u64, membership: Membership) -> Told {
    let (mut story, log) = changed();
    let state = State {
        first_kept: LogIndex::new(3),
        snapshot: at(2, 1),
        vote: (member == 3).then(|| MemberId::new(1)),
        ..log.follower(1, 2)
    };
    story.crash(member, false);
    story.start(member, state, &log.of(membership))
}

#[test]
fn a_snapshot_brings_the_membership_of_its_last_entry() {
    send(1, voters(&[1, 2, 3])).expect("the change came later");
    send(2, joint()).expect("both halves");
    for (index, wrong) in [
        (1, joint()),
        (2, joint().without_outgoing()),
        (2, voters(&[1, 2, 3])),
        (2, Membership::default()),
    ] {
        assert_eq!(objector(send(index, wrong)), "membership-in-force");
    }
}

#[test]
fn a_member_behind_a_snapshot_goes_by_both_halves() {
    for member in [3, 4] {
        restore(member, joint()).expect("as the snapshot has it");
        for wrong in [joint().without_outgoing(), voters(&[1, 2, 3])] {
            assert_eq!(objector(restore(member, wrong)), "membership-in-force");
        }
    }
}

#[test]
fn a_member_to_be_added_begins_without_a_membership() {
    let (mut story, _) = changed();
    let empty = FakeLog::new(&[]).of(Membership::default());
    story.start(4, empty.follower(0, 0), &empty).expect("nobody has told it anything");
    // A founder knows whom it began with.
    let restart = |membership: Membership| -> Told {
        let (mut story, _) = changed();
        story.crash(3, false);
        let state = State { vote: Some(MemberId::new(1)), ..empty.follower(1, 0) };
        story.start(3, state, &empty.clone().of(membership))
    };
    restart(voters(&[1, 2, 3])).expect("as it began");
    for wrong in [voters(&[1, 2]), Membership::default()] {
        assert_eq!(objector(restart(wrong)), "membership-in-force");
    }
}
