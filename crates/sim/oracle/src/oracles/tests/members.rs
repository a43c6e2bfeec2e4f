//! What members are and say.

use synod_base::{Digest, Encode, LogIndex, LogPosition, MemberId, Term, decode_all};
use synod_raft::{Membership, MessageBody};

use super::story::{FakeLog, Frame, Story, Told, at, matched, objector, voters};
use crate::cluster::State;

/// Three members with an empty log in term 1.
fn three() -> Story {
    let mut story = Story::new();
    let log = FakeLog::new(&[]);
    for member in 1..=3 {
        story.start(member, log.follower(0, 0), &log).expect("a fresh member");
        story.persist(member, &[Frame::HardState(1, Some(1))]);
    }
    story
}

/// `count` entries of term 1, durable on these members.
fn entries(story: &mut Story, members: &[u64], count: u64) {
    let frames: Vec<Frame> = (1..=count).map(|index| Frame::Entry(at(index, 1))).collect();
    for member in members {
        story.persist(*member, &frames);
    }
}

fn vote(member: u64) -> Option<MemberId> {
    Some(MemberId::new(member))
}

#[test]
fn a_plain_reign_is_fine() {
    let mut story = three();
    let log = FakeLog::new(&[1, 1]);
    story.step(1, log.leader(1, 0), &log).expect("a leader");
    entries(&mut story, &[1, 2], 2);
    story.send(2, 1, 1, matched(2)).expect("an acknowledgement");
    story.step(1, log.leader(1, 2), &log).expect("a commit");
    entries(&mut story, &[3], 2);
    story.step(3, log.follower(1, 2), &log).expect("it is learned");
    story.crash(1, false);
    let state = State { vote: vote(1), ..log.follower(1, 0) };
    story.start(1, state, &log).expect("a restart");
    let longer = FakeLog::new(&[1, 1, 2]);
    story.step(2, longer.leader(2, 0), &longer).expect("the next leader");
}

#[test]
fn two_leaders_of_one_term_are_seen() {
    let mut story = three();
    let log = FakeLog::new(&[]);
    story.step(1, log.leader(1, 0), &log).expect("a leader");
    assert_eq!(objector(story.step(2, log.leader(1, 0), &log)), "election-safety");
}

#[test]
fn a_leader_without_a_committed_entry_is_seen() {
    let mut story = three();
    let log = FakeLog::new(&[1, 1]);
    entries(&mut story, &[1, 2], 2);
    story.step(1, log.leader(1, 2), &log).expect("a commit");
    let short = FakeLog::new(&[1]);
    assert_eq!(objector(story.step(3, short.leader(2, 0), &short)), "leader-completeness");
}

#[test]
fn a_late_leader_of_an_older_term_needs_no_newer_entries() {
    let mut story = three();
    let log = FakeLog::new(&[2]);
    for member in [1, 2] {
        story.persist(member, &[Frame::HardState(2, Some(1)), Frame::Entry(at(1, 2))]);
    }
    story.step(1, log.leader(2, 1), &log).expect("a commit in term 2");
    let empty = FakeLog::new(&[]);
    story.step(3, empty.leader(1, 0), &empty).expect("elected in term 1, which is over");
}

#[test]
fn a_changed_commit_is_seen() {
    let mut story = three();
    let log = FakeLog::new(&[1]);
    entries(&mut story, &[1, 2], 1);
    story.step(1, log.leader(1, 1), &log).expect("a commit");
    let other = FakeLog::new(&[2]);
    assert_eq!(objector(story.step(3, other.follower(2, 1), &other)), "state-machine-safety");
}

#[test]
fn different_entries_of_one_place_and_term_are_seen() {
    let mut story = three();
    let log = FakeLog::new(&[1, 1]);
    story.step(1, log.leader(1, 0), &log).expect("a leader");
    let other = FakeLog::new(&[1, 1]).saying(2, 5);
    assert_eq!(objector(story.step(2, other.follower(1, 0), &other)), "log-matching");

    let mut story = three();
    let log = FakeLog::new(&[1, 2]);
    story.step(1, log.follower(2, 0), &log).expect("a log");
    let other = FakeLog::new(&[2, 2]);
    assert_eq!(objector(story.step(2, other.follower(2, 0), &other)), "log-matching");
}

#[test]
fn a_replaced_tail_is_compared_too() {
    let mut story = three();
    let old = FakeLog::new(&[1, 1, 1]);
    story.step(2, old.follower(1, 0), &old).expect("a log");
    let new = FakeLog::new(&[1, 2]);
    story.step(1, new.leader(2, 0), &new).expect("a leader");
    let wrong = FakeLog::new(&[1, 2]).saying(2, 9);
    assert_eq!(objector(story.step(2, wrong.follower(2, 0), &wrong)), "log-matching");
}

#[test]
fn what_falls_is_seen() {
    let log = FakeLog::new(&[1, 1, 1]);
    let before = State { vote: vote(2), ..log.follower(2, 2) };
    let told = |after: State| {
        let mut story = three();
        entries(&mut story, &[1, 2, 3], 3);
        story.step(2, log.leader(1, 2), &log).expect("the others have it");
        story.step(1, before, &log).expect("a member");
        story.step(1, after, &log)
    };
    told(State { term: Term::new(3), vote: None, ..before }).expect("a new term");
    let falls = [
        State { term: Term::new(1), ..before },
        State { vote: vote(3), ..before },
        State { commit: LogIndex::new(1), applied: at(1, 1), ..before },
        State { applied: at(1, 1), ..before },
    ];
    for after in falls {
        assert_eq!(objector(told(after)), "monotone", "{after:?}");
    }
}

#[test]
fn a_restart_forgets_what_was_not_durable_and_nothing_else() {
    let restart = |state: State, log: &FakeLog| {
        let mut story = three();
        story.persist(1, &[Frame::HardState(3, Some(2)), Frame::Entry(at(1, 3))]);
        story.write(1, &[Frame::HardState(4, Some(1)), Frame::Entry(at(2, 4))], true);
        story.crash(1, false);
        story.start(1, state, log)
    };
    let voted = |log: &FakeLog| State { vote: vote(2), ..log.follower(3, 0) };
    let log = FakeLog::new(&[3]);
    restart(voted(&log), &log).expect("only what was durable");
    let longer = FakeLog::new(&[3, 4]);
    let newer = State { vote: vote(1), ..longer.follower(4, 0) };
    restart(newer, &longer).expect("what was on its way");
    assert_eq!(objector(restart(log.follower(2, 0), &log)), "monotone", "an older term");
    assert_eq!(objector(restart(log.follower(3, 0), &log)), "monotone", "no vote");
    let empty = FakeLog::new(&[]);
    assert_eq!(objector(restart(voted(&empty), &empty)), "acknowledged", "no entry");
    let other = FakeLog::new(&[2]);
    assert_eq!(objector(restart(voted(&other), &other)), "acknowledged", "another entry");
}

#[test]
fn a_cut_on_its_way_may_have_happened() {
    let mut story = three();
    entries(&mut story, &[1], 3);
    let cut = [Frame::HardState(2, None), Frame::Last(at(1, 1)), Frame::Entry(at(2, 2))];
    story.write(1, &cut, true);
    story.crash(1, false);
    let log = FakeLog::new(&[1, 2]);
    story.start(1, log.follower(2, 0), &log).expect("the cut reached the disk");
    story.persist(1, &[]);
    story.send(1, 2, 2, matched(2)).expect("and so did what follows it");
}

#[test]
fn a_cut_on_its_way_may_be_lost() {
    let mut story = three();
    story.persist(1, &[Frame::HardState(2, None), Frame::Entry(at(1, 1)), Frame::Entry(at(2, 1))]);
    story.write(1, &[Frame::Last(at(1, 1)), Frame::Entry(at(2, 2))], true);
    story.crash(1, false);
    let log = FakeLog::new(&[1, 1]);
    story.start(1, log.follower(2, 0), &log).expect("nothing of it reached the disk");
    story.persist(1, &[Frame::HardState(3, None), Frame::Entry(at(3, 3))]);
    for last in [0, 3] {
        story.send(1, 2, 3, matched(last)).expect("the log was never cut");
    }
}

#[test]
fn what_a_start_found_is_durable_only_with_the_next_sync() {
    let told = |is_synced: bool| {
        let mut story = three();
        story.write(1, &[Frame::HardState(2, None), Frame::Entry(at(1, 2))], true);
        let log = FakeLog::new(&[2]);
        // The process is killed twice: what it wrote stays in the page cache.
        for _ in 0..2 {
            story.crash(1, false);
            story.start(1, log.follower(2, 0), &log).expect("all that was written is there");
        }
        story.write(1, &[], is_synced);
        story.done(1).expect("the disk keeps its order");
        story.send(1, 2, 2, matched(1))
    };
    told(true).expect("it was synced");
    assert_eq!(objector(told(false)), "durability");
}

#[test]
fn a_vote_on_its_way_may_be_lost() {
    let mut story = three();
    story.persist(1, &[Frame::HardState(2, None)]);
    story.write(1, &[Frame::HardState(2, Some(2))], true);
    let log = FakeLog::new(&[]);
    for _ in 0..2 {
        story.crash(1, false);
        story.start(1, log.follower(2, 0), &log).expect("it had not reached the disk");
    }
    let granted = MessageBody::VoteResponse { granted: true };
    assert_eq!(objector(story.send(1, 2, 2, granted)), "durability");
}

#[test]
fn entries_of_a_term_that_was_lost_may_be_made_again() {
    let log = FakeLog::new(&[1]).of(voters(&[1]));
    let other = FakeLog::new(&[1]).of(voters(&[1])).saying(1, 5);
    let empty = FakeLog::new(&[]).of(voters(&[1]));
    let told = |is_shared: bool| {
        let mut story = Story::new();
        story.start(1, empty.follower(0, 0), &empty).expect("a fresh member");
        story.step(1, log.leader(1, 0), &log).expect("it leads alone");
        if is_shared {
            story.start(2, log.follower(1, 0), &log).expect("another has the entry");
        }
        story.crash(1, false);
        story.start(1, empty.follower(0, 0), &empty).expect("nothing was durable");
        story.step(1, other.leader(1, 0), &other)
    };
    told(false).expect("nobody knew of the first");
    assert_eq!(objector(told(true)), "log-matching");
}

#[test]
fn a_damaged_member_must_know_what_it_may_have_lost() {
    let restart = |state: State| {
        let mut story = three();
        entries(&mut story, &[2], 3);
        story.send(2, 1, 1, matched(3)).expect("an acknowledgement");
        story.crash(2, true);
        story.start(2, state, &FakeLog::new(&[1]))
    };
    let state = State { vote: vote(1), ..FakeLog::new(&[1]).follower(1, 0) };
    restart(State { unknown: at(3, 1), ..state }).expect("it knows");
    assert_eq!(objector(restart(state)), "acknowledged");
}

#[test]
fn doubt_outlives_a_crash() {
    let restart = |unknown: LogPosition| {
        let mut story = three();
        story.persist(2, &[Frame::Unknown(at(3, 1))]);
        story.crash(2, false);
        let log = FakeLog::new(&[]);
        let state = State { vote: vote(1), unknown, ..log.follower(1, 0) };
        story.start(2, state, &log)
    };
    restart(at(3, 1)).expect("it still doubts");
    assert_eq!(objector(restart(LogPosition::ZERO)), "acknowledged");
}

#[test]
fn places_out_of_order_are_seen() {
    let log = FakeLog::new(&[1, 1]);
    let told = |state| objector(three().step(1, state, &log));
    let good = log.follower(1, 0);
    assert_eq!(told(State { applied: at(1, 1), ..good }), "order");
    assert_eq!(told(State { snapshot: at(1, 1), ..good }), "order");
    assert_eq!(told(State { first_kept: LogIndex::new(2), ..good }), "order");
}

#[test]
fn a_commit_without_a_quorum_is_seen() {
    let log = FakeLog::new(&[1]);
    let mut story = three();
    entries(&mut story, &[1], 1);
    assert_eq!(objector(story.step(1, log.leader(1, 1), &log)), "commit-quorum");
    let mut story = three();
    entries(&mut story, &[1, 2], 1);
    story.step(1, log.leader(1, 1), &log).expect("two of three have it");
    let mut story = three();
    entries(&mut story, &[1, 2], 1);
    assert_eq!(objector(story.step(3, log.follower(1, 1), &log)), "commit-quorum");
}

#[test]
fn raft_5_4_2_copies_of_an_older_term_commit_nothing() {
    let told = |terms: &[u64]| {
        let log = FakeLog::new(terms);
        let mut story = three();
        for member in [1, 2] {
            let entries = (1..).zip(terms).map(|(index, term)| Frame::Entry(at(index, *term)));
            let frames: Vec<Frame> =
                [Frame::HardState(2, Some(1))].into_iter().chain(entries).collect();
            story.persist(member, &frames);
        }
        story.step(1, log.leader(2, 0), &log).expect("a leader");
        story.step(1, log.leader(2, terms.len() as u64), &log)
    };
    assert_eq!(objector(told(&[1])), "commit-quorum");
    told(&[1, 2]).expect("the second commits the first");
}

#[test]
fn what_may_be_lost_counts_as_long_as_it_is_not_denied() {
    let log = FakeLog::new(&[1]);
    let mut story = three();
    entries(&mut story, &[1], 1);
    story.persist(2, &[Frame::Unknown(at(1, 1))]);
    story.step(1, log.leader(1, 1), &log).expect("an acknowledgement was on its way");
}

#[test]
fn while_joint_both_halves_count() {
    let log = FakeLog::new(&[1]).setting(1, joint(&[1, 2, 3], &[3, 4, 5]));
    let told = |holders: &[u64]| {
        let mut story = three();
        for member in [4, 5] {
            let log = FakeLog::new(&[]);
            story.start(member, log.follower(0, 0), &log).expect("a fresh member");
            story.persist(member, &[Frame::HardState(1, None)]);
        }
        story.step(1, log.leader(1, 0), &log).expect("a leader");
        entries(&mut story, holders, 1);
        story.step(1, log.leader(1, 1), &log)
    };
    told(&[1, 3, 4]).expect("two of each half");
    assert_eq!(objector(told(&[1, 2, 3])), "commit-quorum");
    assert_eq!(objector(told(&[3, 4, 5])), "commit-quorum");
    assert_eq!(objector(told(&[1, 2, 4])), "commit-quorum");
}

/// A joint membership is made by the core alone; its canonical bytes are three lists.
fn joint(outgoing: &[u64], incoming: &[u64]) -> Membership {
    let list = |members: &[u64]| members.iter().map(|id| MemberId::new(*id)).collect::<Vec<_>>();
    let mut bytes = Vec::new();
    for part in [list(incoming), list(outgoing), Vec::new()] {
        part.encode(&mut bytes);
    }
    decode_all(&bytes).expect("three ascending lists")
}

#[test]
fn two_changes_at_once_are_seen() {
    let one = FakeLog::new(&[1, 1]).changing(1);
    let two = FakeLog::new(&[1, 1, 1]).changing(1).changing(3);
    let mut story = three();
    story.step(1, one.leader(1, 0), &one).expect("a change");
    assert_eq!(objector(story.step(1, two.leader(1, 0), &two)), "membership");

    let mut story = three();
    story.step(1, one.leader(1, 0), &one).expect("a change");
    entries(&mut story, &[1, 2], 2);
    story.step(1, one.leader(1, 1), &one).expect("it is committed");
    story.step(1, two.leader(1, 1), &two).expect("the next");
}

#[test]
fn different_states_of_one_index_are_seen() {
    let mut story = three();
    let mut log = FakeLog::new(&[1]);
    entries(&mut story, &[1, 2, 3], 1);
    story.step(1, log.leader(1, 1), &log).expect("a commit");
    story.step(2, log.follower(1, 1), &log).expect("the same state");
    log.digest.add(b"something else");
    assert_ne!(log.digest, Digest::default());
    assert_eq!(objector(story.step(3, log.follower(1, 1), &log)), "digest");
}

#[test]
fn an_acknowledgement_waits_for_the_disk() {
    let mut story = three();
    story.write(2, &[Frame::Entry(at(1, 1))], true);
    assert_eq!(objector(story.send(2, 1, 1, matched(1))), "durability");
    story.done(2).expect("the disk keeps its order");
    story.send(2, 1, 1, matched(1)).expect("now it may");
}

#[test]
fn a_write_without_a_sync_is_not_durable() {
    let mut story = three();
    story.write(2, &[Frame::Entry(at(1, 1))], false);
    story.done(2).expect("the disk keeps its order");
    assert_eq!(objector(story.send(2, 1, 1, matched(1))), "durability");
}

#[test]
fn terms_and_votes_wait_for_the_disk() {
    let granted = || MessageBody::VoteResponse { granted: true };
    let refused = || MessageBody::VoteResponse { granted: false };
    let campaign = || MessageBody::RequestVote { last: LogPosition::ZERO, is_transfer: false };
    let mut story = three();
    story.send(2, 1, 1, granted()).expect("its vote is durable");
    assert_eq!(objector(story.send(2, 3, 1, granted())), "durability", "it voted for another");
    assert_eq!(objector(story.send(2, 1, 2, granted())), "durability", "the term is new");
    assert_eq!(objector(story.send(2, 1, 2, refused())), "durability", "so it is for a refusal");
    story.persist(2, &[Frame::HardState(2, Some(3))]);
    story.send(2, 3, 2, granted()).expect("its vote is durable");
    story.send(2, 1, 1, granted()).expect("an older vote can't be given again");
    assert_eq!(objector(story.send(2, 1, 2, campaign())), "durability", "it voted for another");
    story.persist(2, &[Frame::HardState(3, Some(2))]);
    story.send(2, 1, 3, campaign()).expect("it voted for itself");
    story
        .send(2, 1, 9, MessageBody::PreVote { last: LogPosition::ZERO })
        .expect("a term that may be");
}

#[test]
fn a_snapshot_is_done_when_the_log_goes_on_from_it() {
    let done = || MessageBody::SnapshotResponse { snapshot: at(5, 1), next: 100, is_done: true };
    let told = |frames: &[Frame], has_snapshot: bool| {
        let mut story = three();
        if has_snapshot {
            story.name_snapshot(2, 5);
        }
        story.persist(2, frames);
        story.send(2, 1, 1, done())
    };
    told(&[Frame::Last(at(5, 1))], true).expect("both are durable");
    assert_eq!(objector(told(&[Frame::Last(at(5, 1))], false)), "durability", "no snapshot");
    assert_eq!(objector(told(&[Frame::Entry(at(1, 1))], true)), "durability", "the old log");
}

#[test]
fn a_log_gives_way_only_to_a_snapshot_that_contradicts_it() {
    let restarted = |term: u64| {
        let mut story = three();
        entries(&mut story, &[2], 3);
        let log = FakeLog::new(&[1, term]);
        for member in [1, 3] {
            let of_both = [Frame::Entry(at(1, 1)), Frame::Entry(at(2, term))];
            story.persist(member, &[Frame::HardState(term, Some(1))]);
            story.persist(member, &of_both);
        }
        story.persist(2, &[Frame::HardState(term, Some(1))]);
        story.step(1, log.leader(term, 2), &log).expect("a commit");
        story.crash(2, false);
        let state = State {
            vote: vote(1),
            snapshot: at(2, term),
            first_kept: LogIndex::new(3),
            ..log.follower(term, 2)
        };
        story.start(2, state, &log)
    };
    restarted(2).expect("entry 2 of term 1 was never committed, nor was what is behind it");
    assert_eq!(objector(restarted(1)), "acknowledged", "entry 3 may have been");
}

#[test]
fn entries_before_their_term_are_seen() {
    let mut story = three();
    story.write(2, &[Frame::Entry(at(1, 2)), Frame::HardState(2, None)], true);
    assert_eq!(objector(story.done(2)), "durability");
}

#[test]
fn a_sole_voter_waits_for_its_own_disk() {
    let told = |is_durable: bool| -> Told {
        let mut story = Story::new();
        let empty = FakeLog::new(&[]).of(voters(&[1]));
        story.start(1, empty.follower(0, 0), &empty)?;
        story.persist(1, &[Frame::HardState(1, Some(1))]);
        story.write(1, &[Frame::Entry(at(1, 1))], true);
        if is_durable {
            story.done(1)?;
        }
        let log = FakeLog::new(&[1]).of(voters(&[1]));
        story.step(1, log.leader(1, 1), &log)
    };
    told(true).expect("it is durable");
    assert_eq!(objector(told(false)), "durability");
}

#[test]
fn disk_jobs_done_out_of_order_are_seen() {
    let mut story = three();
    story.write(1, &[Frame::Entry(at(1, 1))], true);
    story.write(1, &[Frame::Entry(at(2, 1))], true);
    assert_eq!(objector(story.done(1)), "disk-order");
}

#[test]
fn another_membership_than_the_logs_is_seen() {
    let told = |found: Membership| -> Told {
        let mut story = three();
        let log = FakeLog::new(&[1]).setting(1, voters(&[1, 2]));
        story.step(1, log.leader(1, 0), &log)?;
        let forgetful = log.of(found);
        story.step(1, forgetful.leader(1, 0), &forgetful)
    };
    told(voters(&[1, 2])).expect("what the log says");
    assert_eq!(objector(told(voters(&[1, 2, 3]))), "membership-in-force");
}

#[test]
fn applying_what_is_not_durable_is_seen() {
    let told = |is_durable: bool| -> Told {
        let mut story = three();
        entries(&mut story, &[1, 2], 1);
        let log = FakeLog::new(&[1]);
        story.step(1, log.leader(1, 1), &log)?;
        if is_durable {
            story.persist(3, &[Frame::Entry(at(1, 1))]);
        }
        story.step(3, log.follower(1, 1), &log)
    };
    told(true).expect("it is durable");
    assert_eq!(objector(told(false)), "order");
}
