//! Tests of invalid peer messages.

use std::time::Duration;

use proptest::prelude::*;
use synod_base::{Bytes, LogIndex, LogPosition, Term, Xoshiro256, checksum};
use synod_raft::{
    AppendOutcome, EntryPayload, LogEntry, MessageBody, RaftCommand, RaftToken, SnapshotMeta,
};
use synod_replica::{Membership, RaftMessage, ReplicaInput};

use crate::cluster::{ReplicaCluster, cluster_options, member};
use crate::fixture::put;

/// Generates an arbitrary message. Most of its numbers are at most slightly above `near`.
fn random_message(rng: &mut Xoshiro256, near: u64) -> RaftMessage {
    let number = |rng: &mut Xoshiro256| match rng.below(8) {
        0 => rng.next_u64(),
        1 => u64::MAX - rng.below(3),
        _ => rng.below(near + 5),
    };
    let position =
        |rng: &mut Xoshiro256| LogPosition::new(Term::new(number(rng)), LogIndex::new(number(rng)));
    let bytes = |rng: &mut Xoshiro256| {
        let len = rng.below(200);
        Bytes::from((0..len).map(|_| rng.next_u64().to_le_bytes()[0]).collect::<Vec<u8>>())
    };
    let membership = Membership::new((0..rng.below(4)).map(member));
    let body = match rng.below(15) {
        0 | 1 => {
            let prev = position(rng);
            let entries = (0..rng.below(4)).map(|n| {
                let payload = match rng.below(3) {
                    0 => EntryPayload::Command(RaftCommand {
                        token: RaftToken::new(number(rng)),
                        bytes: bytes(rng),
                    }),
                    1 => EntryPayload::Membership(membership.clone()),
                    _ => EntryPayload::Noop,
                };
                let index = LogIndex::new(prev.index.get().wrapping_add(n + 1));
                let position = if rng.chance(800_000) {
                    LogPosition::new(Term::new(number(rng)), index)
                } else {
                    position(rng)
                };
                LogEntry { position, payload }
            });
            let entries: Vec<LogEntry> = entries.collect();
            let (commit, fully_replicated) =
                (LogIndex::new(number(rng)), LogIndex::new(number(rng)));
            MessageBody::AppendEntries {
                prev,
                entries,
                commit,
                fully_replicated,
                round: number(rng),
            }
        }
        2 => {
            let outcome = if rng.chance(500_000) {
                AppendOutcome::Matched { last: LogIndex::new(number(rng)) }
            } else {
                let prev = LogIndex::new(number(rng));
                let has_lost_entries = rng.chance(300_000);
                AppendOutcome::Mismatch { prev, hint: position(rng), has_lost_entries }
            };
            MessageBody::AppendResponse { outcome, round: number(rng) }
        }
        3 => MessageBody::PreVote { last: position(rng) },
        4 => MessageBody::PreVoteResponse { granted: true },
        5 => MessageBody::ReadIndex { id: number(rng) },
        6 => {
            let index = LogIndex::new(number(rng));
            MessageBody::ReadIndexResponse { id: number(rng), index }
        }
        12 => {
            let command = |_| RaftCommand { token: RaftToken::new(number(rng)), bytes: bytes(rng) };
            let commands = (0..3).map(command).collect();
            MessageBody::Forward { stream: rng.below(3), first: number(rng), commands }
        }
        13 => MessageBody::ForwardMissing { stream: number(rng), next: number(rng) },
        7 => MessageBody::RequestVote { last: position(rng), is_transfer: rng.chance(500_000) },
        8 | 9 => {
            let bytes = bytes(rng);
            let len = if rng.chance(500_000) { bytes.len() as u64 } else { number(rng) };
            let checksum_of_file = rng.next_u64();
            let offset = if rng.chance(700_000) { 0 } else { number(rng) };
            let snapshot = SnapshotMeta {
                position: position(rng),
                membership,
                len,
                checksum: checksum_of_file,
            };
            let digest = checksum(offset, &bytes);
            MessageBody::SnapshotChunk { snapshot, offset, digest, bytes }
        }
        10 => {
            let (snapshot, next) = (position(rng), number(rng));
            MessageBody::SnapshotResponse { snapshot, next, is_done: rng.chance(500_000) }
        }
        11 => MessageBody::Committed { last: position(rng) },
        _ if rng.chance(500_000) => MessageBody::TimeoutNow,
        _ => MessageBody::VoteResponse { granted: true },
    };
    RaftMessage { term: Term::new(number(rng)), body }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    /// Arbitrary messages may halt a member, but must not make it panic.
    #[test]
    fn random_messages_never_panic(seed in any::<u64>()) {
        let mut rng = Xoshiro256::new(seed);
        let mut cluster = ReplicaCluster::new(3, cluster_options());
        for n in 0..3 {
            cluster.apply(put("k", &n.to_string()));
        }
        let leader = cluster.elect();
        cluster.snapshot(leader);
        // From here on, the victim receives only random messages under its peers' ids.
        let victim = member(1 + rng.below(3));
        cluster.isolate(victim);
        for _ in 0..60 {
            let near = cluster.replica(victim).status().last.index.get();
            let message = random_message(&mut rng, near);
            cluster.enqueue(victim, ReplicaInput::Receive { from: member(1 + rng.below(4)), message });
            for _ in 0..rng.below(4) {
                cluster.round();
            }
        }
        cluster.run_for(Duration::from_secs(3));
    }
}

#[test]
fn halts_on_undecodable_committed_entry() {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    cluster.apply(put("k", "1"));
    cluster.converge();
    let leader = cluster.elect();
    let victim = cluster
        .live_members()
        .into_iter()
        .find(|id| *id != leader)
        .expect("cluster has a follower");
    let status = cluster.replica(victim).status();
    let index = status.last.index.next();
    let entry = LogEntry {
        position: LogPosition::new(status.term, index),
        payload: EntryPayload::Command(RaftCommand {
            token: RaftToken::new(1),
            bytes: Bytes::from("no request"),
        }),
    };
    let (prev, entries, fully_replicated) = (status.last, vec![entry], LogIndex::ZERO);
    let body =
        MessageBody::AppendEntries { prev, entries, commit: index, fully_replicated, round: 0 };
    cluster.isolate(victim);
    let message = RaftMessage { term: status.term, body };
    cluster.enqueue(victim, ReplicaInput::Receive { from: leader, message });
    for _ in 0..10 {
        cluster.round();
    }
    let halted = cluster.node(victim).halted.clone().expect("member has halted");
    assert!(halted.contains(&format!("failed to decode committed entry {index}")), "{halted}");
}
