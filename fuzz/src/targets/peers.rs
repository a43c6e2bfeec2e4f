//! Fuzzes the messages between members.

use synod_base::{LogIndex, LogPosition, Term, encode_to_vec};
use synod_raft::{
    AppendOutcome, EntryPayload, LogEntry, Membership, MessageBody, RaftCommand, RaftMessage,
    RaftToken, SnapshotMeta,
};

use super::codec;
use crate::target::FuzzTarget;

pub(crate) const TARGET: FuzzTarget = FuzzTarget {
    name: "peers",
    samples: || {
        let mut samples = synod_net::fuzzing::samples();
        samples.extend(synod_member::fuzzing::samples());
        let term = Term::new(7);
        samples.extend(bodies().into_iter().map(|body| encode_to_vec(&RaftMessage { term, body })));
        samples
    },
    run: |bytes| {
        codec::round_trip::<RaftMessage>(bytes);
        codec::round_trip::<LogEntry>(bytes);
        synod_net::fuzzing::read(bytes);
        synod_member::fuzzing::read(bytes);
    },
    heap_per_byte: 32,
    heap_base: 4 << 10,
};

fn bodies() -> Vec<MessageBody> {
    let last = LogPosition::new(Term::new(6), LogIndex::new(5));
    let membership = Membership::new([1, 2, 3].map(synod_base::MemberId::new));
    let command = RaftCommand { token: RaftToken::new(4), bytes: "bytes".into() };
    let payloads = [
        EntryPayload::Command(command.clone()),
        EntryPayload::Membership(membership.clone()),
        EntryPayload::Noop,
    ];
    let entries = payloads.map(|payload| LogEntry { position: last, payload }).to_vec();
    let snapshot = SnapshotMeta { position: last, membership, len: 9, checksum: 8 };
    let outcome = AppendOutcome::Mismatch { prev: last.index, hint: last, has_lost_entries: true };
    vec![
        MessageBody::AppendEntries {
            prev: last,
            entries,
            commit: last.index,
            fully_replicated: last.index,
            round: 3,
        },
        MessageBody::AppendResponse { outcome, round: 3 },
        MessageBody::Forward { stream: 1, first: 2, commands: vec![command.clone(), command] },
        MessageBody::RequestVote { last, is_transfer: true },
        MessageBody::SnapshotChunk { snapshot, offset: 0, digest: 1, bytes: "chunk".into() },
        MessageBody::SnapshotResponse { snapshot: last, next: 4, is_done: false },
    ]
}
