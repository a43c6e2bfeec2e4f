//! What peers send is not believed further than it can be checked.

use std::time::Duration;

use proptest::prelude::*;
use synod_base::{Bytes, LogIndex, LogPosition, Term, Xoshiro256, checksum};
use synod_raft::{
    AppendOutcome, EntryPayload, LogEntry, MessageBody, RaftCommand, RaftToken, SnapshotMeta,
};
use synod_replica::{Input, Membership, RaftMessage};

use crate::cluster::{Cluster, group, member};
use crate::world::put;

/// A message that may say anything.
fn anything(random: &mut Xoshiro256, near: u64) -> RaftMessage {
    let number = |random: &mut Xoshiro256| match random.below(8) {
        0 => random.next_u64(),
        1 => u64::MAX - random.below(3),
        _ => random.below(near + 5),
    };
    let position = |random: &mut Xoshiro256| {
        LogPosition::new(Term::new(number(random)), LogIndex::new(number(random)))
    };
    let bytes = |random: &mut Xoshiro256| {
        let len = random.below(200);
        Bytes::from((0..len).map(|_| random.next_u64().to_le_bytes()[0]).collect::<Vec<u8>>())
    };
    let membership = Membership::new((0..random.below(4)).map(member));
    let body = match random.below(15) {
        0 | 1 => {
            let prev = position(random);
            let entries = (0..random.below(4)).map(|n| {
                let payload = match random.below(3) {
                    0 => EntryPayload::Command(RaftCommand {
                        token: RaftToken::new(number(random)),
                        bytes: bytes(random),
                    }),
                    1 => EntryPayload::Membership(membership.clone()),
                    _ => EntryPayload::Noop,
                };
                let index = LogIndex::new(prev.index.get().wrapping_add(n + 1));
                let position = if random.chance(800_000) {
                    LogPosition::new(Term::new(number(random)), index)
                } else {
                    position(random)
                };
                LogEntry { position, payload }
            });
            let entries: Vec<LogEntry> = entries.collect();
            let (commit, shared) = (LogIndex::new(number(random)), LogIndex::new(number(random)));
            MessageBody::AppendEntries {
                prev,
                entries,
                commit,
                fully_replicated: shared,
                round: number(random),
            }
        }
        2 => {
            let outcome = if random.chance(500_000) {
                AppendOutcome::Matched { last: LogIndex::new(number(random)) }
            } else {
                let prev = LogIndex::new(number(random));
                let is_damaged = random.chance(300_000);
                AppendOutcome::Mismatch {
                    prev,
                    hint: position(random),
                    has_lost_entries: is_damaged,
                }
            };
            MessageBody::AppendResponse { outcome, round: number(random) }
        }
        3 => MessageBody::PreVote { last: position(random) },
        4 => MessageBody::PreVoteResponse { granted: true },
        5 => MessageBody::ReadIndex { id: number(random) },
        6 => {
            let index = LogIndex::new(number(random));
            MessageBody::ReadIndexResponse { id: number(random), index }
        }
        12 => {
            let command =
                |_| RaftCommand { token: RaftToken::new(number(random)), bytes: bytes(random) };
            let commands = (0..3).map(command).collect();
            MessageBody::Forward { stream: random.below(3), first: number(random), commands }
        }
        13 => MessageBody::ForwardMissing { stream: number(random), next: number(random) },
        7 => {
            MessageBody::RequestVote { last: position(random), is_transfer: random.chance(500_000) }
        }
        8 | 9 => {
            let bytes = bytes(random);
            let len = if random.chance(500_000) { bytes.len() as u64 } else { number(random) };
            let checksum_of_file = random.next_u64();
            let offset = if random.chance(700_000) { 0 } else { number(random) };
            let snapshot = SnapshotMeta {
                position: position(random),
                membership,
                len,
                checksum: checksum_of_file,
            };
            let digest = checksum(offset, &bytes);
            MessageBody::SnapshotChunk { snapshot, offset, digest, bytes }
        }
        10 => {
            let (snapshot, next) = (position(random), number(random));
            MessageBody::SnapshotResponse { snapshot, next, is_done: random.chance(500_000) }
        }
        11 => MessageBody::Committed { last: position(random) },
        _ if random.chance(500_000) => MessageBody::TimeoutNow,
        _ => MessageBody::VoteResponse { granted: true },
    };
    RaftMessage { term: Term::new(number(random)), body }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    /// They may stop a member, but never make it panic.
    #[test]
    fn no_message_makes_a_member_panic(seed in any::<u64>()) {
        let mut random = Xoshiro256::new(seed);
        let mut cluster = Cluster::new(3, group());
        for n in 0..3 {
            cluster.apply(put("k", &n.to_string()));
        }
        let leader = cluster.elect();
        cluster.snapshot(leader);
        // The victim hears nothing true any more; its peers' names say all that it hears.
        let victim = member(1 + random.below(3));
        cluster.cut(victim);
        for _ in 0..60 {
            let near = cluster.replica(victim).status().last.index.get();
            let message = anything(&mut random, near);
            cluster.give(victim, Input::Receive { from: member(1 + random.below(4)), message });
            for _ in 0..random.below(4) {
                cluster.round();
            }
        }
        cluster.run_for(Duration::from_secs(3));
    }
}

#[test]
fn a_committed_command_that_cannot_be_read_stops_the_member() {
    let mut cluster = Cluster::new(3, group());
    cluster.apply(put("k", "1"));
    cluster.converge();
    let leader = cluster.elect();
    let victim = cluster.up().into_iter().find(|id| *id != leader).expect("three");
    let status = cluster.replica(victim).status();
    let index = status.last.index.next();
    let entry = LogEntry {
        position: LogPosition::new(status.term, index),
        payload: EntryPayload::Command(RaftCommand {
            token: RaftToken::new(1),
            bytes: Bytes::from("no request"),
        }),
    };
    let (prev, entries, shared) = (status.last, vec![entry], LogIndex::ZERO);
    let body = MessageBody::AppendEntries {
        prev,
        entries,
        commit: index,
        fully_replicated: shared,
        round: 0,
    };
    cluster.cut(victim);
    let message = RaftMessage { term: status.term, body };
    cluster.give(victim, Input::Receive { from: leader, message });
    for _ in 0..10 {
        cluster.round();
    }
    let halted = cluster.node(victim).halted.clone().expect("it can't go on");
    assert!(halted.contains(&format!("entry {index} can't be read")), "{halted}");
}
