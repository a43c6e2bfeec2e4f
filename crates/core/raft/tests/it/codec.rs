//! Tests that the wire format is stable, canonical and safe to decode from untrusted input.

use proptest::prelude::*;

use synod_base::{
    Bytes, KeyspaceId, LogIndex, LogPosition, MemberId, Position, Term, decode_all, encode_to_vec,
};
use synod_raft::{
    AppendOutcome, EntryPayload, LogEntry, Membership, MessageBody, RaftCommand, RaftMessage,
    RaftToken, SnapshotMeta,
};

fn pos(term: u64, index: u64) -> LogPosition {
    LogPosition::new(Term::new(term), LogIndex::new(index))
}

fn command(token: u64, bytes: &str) -> RaftCommand {
    RaftCommand { token: RaftToken::new(token), bytes: Bytes::from(bytes) }
}

/// Checks the bytes of a message of term 7: version 1, kind, term, and the body in hex.
fn assert_encoding(body: MessageBody, kind: u8, hex: &str) {
    let message = RaftMessage { term: Term::new(7), body };
    let mut bytes = vec![1, kind, 7, 0, 0, 0, 0, 0, 0, 0];
    let hex: String = hex.split_whitespace().collect();
    for offset in (0..hex.len()).step_by(2) {
        bytes.push(u8::from_str_radix(&hex[offset..offset + 2], 16).expect("two hex digits"));
    }
    assert_eq!(encode_to_vec(&message), bytes);
    assert_eq!(decode_all::<RaftMessage>(&bytes).expect("golden bytes decode"), message);
    for cut in 0..bytes.len() {
        assert!(decode_all::<RaftMessage>(&bytes[..cut]).is_err(), "cut at {cut} must not decode");
    }
}

#[test]
fn golden_append_entries() {
    let entries = vec![
        LogEntry { position: pos(2, 4), payload: EntryPayload::Command(command(5, "ab")) },
        LogEntry { position: pos(2, 5), payload: EntryPayload::Noop },
        LogEntry {
            position: pos(3, 6),
            payload: EntryPayload::Membership(Membership::new([MemberId::new(9)])),
        },
    ];
    assert_encoding(
        MessageBody::AppendEntries { prev: pos(1, 3), entries, commit: LogIndex::new(2), fully_replicated: LogIndex::new(1), round: 5 },
        1,
        "0100000000000000 0300000000000000 0200000000000000 0100000000000000 0500000000000000 03000000
         0200000000000000 0400000000000000 0b000000 00 0500000000000000 6162
         0200000000000000 0500000000000000 01000000 02
         0300000000000000 0600000000000000 15000000 01 01000000 0900000000000000 00000000 00000000",
    );
}

#[test]
fn golden_append_response() {
    let outcome = AppendOutcome::Matched { last: LogIndex::new(3) };
    assert_encoding(
        MessageBody::AppendResponse { outcome, round: 5 },
        2,
        "00 0300000000000000 0500000000000000",
    );
    let prev = LogIndex::new(8);
    let outcome = AppendOutcome::Mismatch { prev, hint: pos(2, 4), has_lost_entries: true };
    assert_encoding(
        MessageBody::AppendResponse { outcome, round: 5 },
        2,
        "01 0800000000000000 0200000000000000 0400000000000000 01 0500000000000000",
    );
}

#[test]
fn golden_committed() {
    assert_encoding(
        MessageBody::Committed { last: pos(2, 4) },
        12,
        "0200000000000000 0400000000000000",
    );
}

#[test]
fn golden_elections() {
    assert_encoding(
        MessageBody::PreVote { last: pos(2, 4) },
        3,
        "0200000000000000 0400000000000000",
    );
    assert_encoding(MessageBody::PreVoteResponse { granted: true }, 4, "01");
    assert_encoding(
        MessageBody::RequestVote { last: pos(2, 4), is_transfer: true },
        7,
        "0200000000000000 0400000000000000 01",
    );
    assert_encoding(MessageBody::TimeoutNow, 10, "");
    assert_encoding(MessageBody::VoteResponse { granted: false }, 11, "00");
}

#[test]
fn golden_records() {
    let (keyspace, first, offset) = (KeyspaceId::new(2), Position::new(3), 4);
    let wanted = MessageBody::RecordsWanted { keyspace, first, offset };
    assert_encoding(wanted, 15, "02000000 0300000000000000 0400000000000000");
    let records = MessageBody::Records { keyspace, first, offset, bytes: "ab".into() };
    assert_encoding(records, 16, "02000000 0300000000000000 0400000000000000 02000000 6162");
}

#[test]
fn golden_reads() {
    assert_encoding(MessageBody::ReadIndex { id: 6 }, 5, "0600000000000000");
    let index = LogIndex::new(3);
    assert_encoding(
        MessageBody::ReadIndexResponse { id: 6, index },
        6,
        "0600000000000000 0300000000000000",
    );
}

#[test]
fn golden_forwards() {
    assert_encoding(
        MessageBody::Forward {
            stream: 8,
            first: 2,
            commands: vec![command(5, "ab"), command(6, "")],
        },
        13,
        "0800000000000000 0200000000000000 02000000
         0500000000000000 02000000 6162 0600000000000000 00000000",
    );
    assert_encoding(
        MessageBody::ForwardMissing { stream: 8, next: 2 },
        14,
        "0800000000000000 0200000000000000",
    );
}

#[test]
fn golden_snapshots() {
    let snapshot = SnapshotMeta {
        position: pos(2, 4),
        membership: Membership::new([MemberId::new(1), MemberId::new(2)]),
        len: 100,
        checksum: 0xabcd,
    };
    assert_encoding(
        MessageBody::SnapshotChunk {
            snapshot,
            offset: 16,
            digest: 0x1234,
            bytes: Bytes::from("xyz"),
        },
        8,
        "0200000000000000 0400000000000000
         02000000 0100000000000000 0200000000000000 00000000 00000000
         6400000000000000 cdab000000000000
         1000000000000000 3412000000000000 03000000 78797a",
    );
    assert_encoding(
        MessageBody::SnapshotResponse { snapshot: pos(2, 4), next: 19, is_done: false },
        9,
        "0200000000000000 0400000000000000 1300000000000000 00",
    );
}

#[test]
fn rejects_unknown_version() {
    let mut bytes =
        encode_to_vec(&RaftMessage { term: Term::new(1), body: MessageBody::TimeoutNow });
    bytes[0] = 2;
    let error = decode_all::<RaftMessage>(&bytes).expect_err("version 2 is not known");
    assert_eq!(error.expected, "a Raft message of version 1");
}

proptest! {
    /// Decoding must not panic or allocate by an untrusted length.
    #[test]
    fn random_bytes_fail_or_round_trip(
        kind in 0_u8..17,
        rest in proptest::collection::vec(prop_oneof![Just(0_u8), Just(1), Just(255), any::<u8>()], 0..120),
    ) {
        let bytes = [&[1, kind][..], &rest].concat();
        if let Ok(message) = decode_all::<RaftMessage>(&bytes) {
            prop_assert_eq!(encode_to_vec(&message), bytes);
        }
    }

    /// Flips one byte of a valid message.
    #[test]
    fn corrupt_messages_fail_or_round_trip(
        offset in 0_usize..90,
        flip in 1_u8..=255,
    ) {
        let entries = vec![LogEntry {
            position: self::pos(2, 4),
            payload: EntryPayload::Membership(Membership::new([MemberId::new(1), MemberId::new(2)])),
        }];
        let body =
            MessageBody::AppendEntries { prev: self::pos(1, 3), entries, commit: LogIndex::ZERO, fully_replicated: LogIndex::ZERO, round: 1 };
        let mut bytes = encode_to_vec(&RaftMessage { term: Term::new(3), body });
        let offset = offset % bytes.len();
        bytes[offset] ^= flip;
        if let Ok(message) = decode_all::<RaftMessage>(&bytes) {
            prop_assert_eq!(encode_to_vec(&message), bytes);
        }
    }
}
