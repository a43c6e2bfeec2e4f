use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use synod_base::{
    ClientId, ClusterId, Decode, Digest, Encode, KeyspaceId, LeaseId, LogIndex, MemberId, Position,
    Revision, Term, Time, Xoshiro256, decode_all, encode_to_vec,
};
use synod_keyspace::{
    AttachedKey, Command, CommandOutcome, KeyspaceStats, OnExpiry, RangeResponse,
};
use synod_pbft::{Epoch, PbftRequestError, Signature};
use synod_store::{
    ClusterChangeError, Consistency, Error, Event, KeyRange, KeyValue, LeaseStatus, MemberInfo,
    MemberStatus, NewMember, Op, Put, RangeRequest, RecordSelector, RecordsRequest,
    RecordsResponse, SYNOD, StoreCapabilities, StoredRecord, StreamRecord, Txn, WatchRequest,
};

use super::*;

/// The hex encoding of `7_u64`. The tests use 7 for every id, revision and count.
const ID: &str = "0700000000000000";

/// Asserts that `value` encodes to `hex`, round-trips, and fails to decode if truncated.
fn assert_golden<T: Encode + Decode + Debug>(value: &T, hex: &str) {
    let bytes = encode_to_vec(value);
    let actual: String = synod_base::hex(&bytes);
    let expected: String = hex.split_whitespace().collect();
    assert_eq!(actual, expected, "the bytes of {value:?}");
    let decoded = decode_all::<T>(&bytes).expect("canonical bytes decode");
    assert_eq!(format!("{decoded:?}"), format!("{value:?}"));
    for cut in 0..bytes.len() {
        assert!(decode_all::<T>(&bytes[..cut]).is_err(), "cut at {cut} decodes");
    }
}

#[test]
fn handshake_encoding_is_stable() {
    assert_eq!(PREFACE, [0, b's', b'y', b'n', b'o', b'd', 13, 10]);
    assert_golden(&NativeHello { version: 1, cluster: None }, "01000000 00");
    let cluster = ClusterId::new(7);
    assert_golden(
        &NativeHello { version: 1, cluster: Some(cluster) },
        &format!("01000000 01 {ID}"),
    );
    assert_golden(&HelloResponse::Rejected { reason: "x".into() }, "00 01000000 78");
    let capabilities = StoreCapabilities {
        dense_revisions: true,
        apply_suffix: true,
        streams: false,
        own_compaction: true,
        bounded_reads: true,
        sessions: true,
        keyspaces: true,
        detaching_leases: false,
        max_ops: 7,
    };
    let hello_response =
        HelloResponse::Accepted { cluster, member: MemberId::new(7), capabilities };
    assert_golden(&hello_response, &format!("01 {ID} {ID} 01 01 00 01 01 01 01 00 {ID}"));
}

#[test]
fn decodes_version_of_newer_hello() {
    let newer_hello = [2, 0, 0, 0, 0xff, 0xff];
    assert_eq!(decode_all(&newer_hello), Ok(NativeHello { version: 2, cluster: None }));
}

#[test]
fn request_encoding_is_stable() {
    assert_golden(&ToMember::Credit { id: 7, parts: 2 }, &format!("01 {ID} 02000000"));
    assert_golden(&ToMember::Close { id: 7 }, &format!("02 {ID}"));
    let (member, lease) = (MemberId::new(7), LeaseId::new(7));
    let origin = RequestOrigin { client: ClientId::new(7), sequence: 7, signature: None };
    let range = RangeRequest::new(SYNOD, KeyRange::all());
    let range_hex = "02 00000000 00 00 00 00 00 00 00 00 00";
    let new_member = NewMember { peer_urls: vec!["p".into()], is_learner: false };
    let watch = WatchRequest { keyspace: SYNOD, range: KeyRange::all(), from: None };
    let records = |selector| {
        NativeCall::Records(
            RecordsRequest {
                keyspace: SYNOD,
                selector,
                bytes_max: 7,
                wait: Duration::from_nanos(7),
            },
            Consistency::default(),
        )
    };
    for (call, hex) in [
        (NativeCall::Status, "00".into()),
        (NativeCall::Apply(origin, Command::SessionOpen), format!("01 {ID} {ID} 00 07")),
        (
            NativeCall::Range(range, Consistency::Serializable),
            format!("02 01000000 {range_hex} 01"),
        ),
        (NativeCall::Watch(watch), "03 01000000 02 00000000 00".into()),
        (NativeCall::Stats(SYNOD), "04 01000000".into()),
        (NativeCall::LeaseKeepAlive(lease), format!("05 {ID}")),
        (NativeCall::LeaseKeys(lease), format!("06 {ID}")),
        (NativeCall::LeaseStatus(lease), format!("07 {ID}")),
        (NativeCall::Leases, "08".into()),
        (NativeCall::Members(Consistency::Linearizable), "09 00".into()),
        (NativeCall::AddMember(new_member), "0a 01000000 01000000 70 00".into()),
        (NativeCall::RemoveMember(member), format!("0b {ID}")),
        (NativeCall::PromoteMember(member), format!("0c {ID}")),
        (
            NativeCall::UpdateMember(member, vec!["p".into()]),
            format!("0d {ID} 01000000 01000000 70"),
        ),
        (NativeCall::TransferLeadership(Some(member)), format!("0e 01 {ID}")),
        (NativeCall::Snapshot, "0f".into()),
        (NativeCall::Overview(Epoch::new(7)), format!("13 {ID}")),
        (NativeCall::WaitForRevision(SYNOD, Revision::new(7)), format!("14 01000000 {ID}")),
        (
            NativeCall::Attest { keyspace: SYNOD, key: "k".into(), revision: None },
            "15 01000000 01000000 6b 00".into(),
        ),
        (NativeCall::Invite(Duration::from_nanos(7)), format!("10 {ID}")),
        (
            records(RecordSelector::After(Position::new(7))),
            format!("11 01000000 00 {ID} {ID} {ID} 00"),
        ),
        (
            records(RecordSelector::BackwardFrom(Position::new(7))),
            format!("11 01000000 01 {ID} {ID} {ID} 00"),
        ),
        (
            records(RecordSelector::Last("s".into())),
            format!("11 01000000 02 01000000 73 {ID} {ID} 00"),
        ),
        (
            records(RecordSelector::Stream { stream: "s".into(), after: Revision::new(7) }),
            format!("11 01000000 03 01000000 73 {ID} {ID} {ID} 00"),
        ),
    ] {
        assert_golden(&ToMember::Call { id: 7, call }, &format!("00 {ID} {hex}"));
    }
}

fn kv() -> Arc<KeyValue> {
    let (create_revision, mod_revision) = (Revision::new(7), Revision::new(7));
    let (key, value) = ("k".into(), "v".into());
    Arc::new(KeyValue { key, value, create_revision, mod_revision, version: 7, lease: None })
}

fn messages_to_clients() -> Vec<(ToClient, String)> {
    let (id, lease, index) = (7, LeaseId::new(7), LogIndex::new(7));
    let kv_hex = format!("01000000 6b 01000000 76 {ID} {ID} {ID} 00");
    let event = Arc::new(Event { index, kv: kv(), prev: None });
    let stats = KeyspaceStats { keys: 7, ..KeyspaceStats::default() };
    let status = LeaseStatus { id: lease, ttl: Duration::ZERO, remaining: Duration::ZERO };
    let attached =
        AttachedKey { keyspace: KeyspaceId::new(1), key: "k".into(), on_expiry: OnExpiry::Delete };
    let range =
        RangeResponse { kvs: vec![kv()], more: false, count: 7, revision: Revision::new(7) };
    let member = MemberStatus {
        cluster: ClusterId::new(7),
        id: MemberId::new(7),
        leader: None,
        term: Term::new(7),
        committed: index,
        applied: index,
        digest: Digest::default(),
        is_learner: false,
        feature_level: 7,
    };
    let record = StoredRecord {
        keyspace: SYNOD,
        stream: "s".into(),
        revision: Revision::new(7),
        position: Position::new(7),
        prev_position: Position::new(7),
        time: Time::from_nanos(7),
        record: StreamRecord { kind: "k".into(), ..StreamRecord::default() },
    };
    let record_hex = format!("{ID} {ID} {ID} {ID} 01000000 73 01000000 6b 00000000 00 00000000");
    let (next, revision) = (Position::new(7), Revision::new(7));
    let page = RecordsResponse { records: vec![Arc::new(record)], next, revision };
    let zero = "0000000000000000";
    let (cluster, found) = (ClusterId::new(7), Some(("v".into(), revision)));
    let statement = KeyStatement { cluster, keyspace: SYNOD, key: "k".into(), revision, found };
    let statement_hex = format!("{ID} 01000000 01000000 6b {ID} 01 01000000 76 {ID}");
    let replies = [
        (NativeReply::Rejected(PbftRequestError::ClockSkew), "10 01".into()),
        (NativeReply::RevisionReached(revision), format!("12 {ID}")),
        (
            NativeReply::Attested(SignedStatement { statement, signature: Signature([0; 64]) }),
            format!("13 {statement_hex} {}", zero.repeat(8)),
        ),
        (NativeReply::Done, "00".into()),
        (NativeReply::Applied(CommandOutcome::Compacted), "01 02".into()),
        (NativeReply::Range(range), format!("02 01000000 {kv_hex} 00 {ID} {ID}")),
        (NativeReply::Watching(Revision::new(7)), format!("03 {ID}")),
        (
            NativeReply::Stats(stats),
            format!("04 {zero} {zero} {ID} {zero} {zero} {zero} {zero} {zero}"),
        ),
        (NativeReply::Lease(status), format!("05 {ID} {zero} {zero}")),
        (NativeReply::LeaseKeys(vec![attached]), "06 01000000 01000000 01000000 6b 00".into()),
        (NativeReply::Leases(vec![lease]), format!("07 01000000 {ID}")),
        (
            NativeReply::Status(member),
            format!("08 {ID} {ID} 00 {ID} {ID} {ID} {zero} {zero} 00 07000000"),
        ),
        (NativeReply::Members(vec![]), "09 00000000".into()),
        (
            NativeReply::Member(MemberInfo::default()),
            format!("0a {zero} 00000000 00000000 00000000 00"),
        ),
        (NativeReply::Transferred(MemberId::new(7)), format!("0b {ID}")),
        (NativeReply::Snapshot(7), format!("0c {ID}")),
        (NativeReply::Token("t".into()), "0d 01000000 74".into()),
        (
            NativeReply::Records(page),
            format!("0e {ID} {ID} 01000000 01000000 33000000 {record_hex}"),
        ),
    ];
    let responses = replies.into_iter().map(|(reply, hex)| {
        (ToClient::Response { id, result: Ok(reply) }, format!("00 {ID} {hex}"))
    });
    let others = [
        (
            ToClient::Response { id, result: Err(ClusterChangeError::NotLeader) },
            format!("01 {ID} 04"),
        ),
        (
            ToClient::Events { id, events: vec![event], revision: Some(Revision::new(7)) },
            format!("02 {ID} 01000000 {ID} {kv_hex} 00 01 {ID}"),
        ),
        (ToClient::Part { id, bytes: "x".into() }, format!("03 {ID} 01000000 78")),
        (ToClient::Ended { id, error: Some(Error::Busy) }, format!("04 {ID} 01 00")),
        (ToClient::Closing { reason: "x".into() }, "05 01000000 78".into()),
    ];
    responses.chain(others).collect()
}

#[test]
fn response_encoding_is_stable() {
    for (message, hex) in messages_to_clients() {
        assert_golden(&message, &hex);
    }
}

#[test]
fn frames_are_length_prefixed_and_limited() {
    let mut out = vec![9];
    push_frame(&mut out, 4, &7_u32).expect("it fits");
    assert_eq!(out, [9, 4, 0, 0, 0, 7, 0, 0, 0]);
    assert_eq!(push_frame(&mut out, 4, &7_u64), Err(OversizedFrameError { len: 8 }));
    assert_eq!(out.len(), 9, "an oversized frame leaves the buffer unchanged");
}

#[tokio::test]
async fn detects_http_response() {
    let response = FrameBuffer::new(4096).receive(&mut &b"HTTP/1.1 400 Bad Request"[..]).await;
    assert!(matches!(response, Err(FrameError::UnexpectedHttp)), "{response:?}");
}

/// Mutates, truncates and extends valid messages. Any input that decodes must re-encode to the same
/// bytes.
#[test]
fn only_canonical_bytes_decode() {
    fn decodes_canonically<T: Encode + Decode>(bytes: &[u8]) -> bool {
        let Ok(value) = decode_all::<T>(bytes) else { return false };
        assert_eq!(encode_to_vec(&value), bytes, "not canonical");
        true
    }
    let mut rng = Xoshiro256::new(1);
    let txn = Txn::new(vec![Op::Put(Put::new(SYNOD, "key", "value"))]);
    let write = NativeCall::Apply(RequestOrigin::default(), Command::Txn(txn));
    let mut seeds: Vec<_> =
        messages_to_clients().iter().map(|(message, _)| encode_to_vec(message)).collect();
    seeds.push(encode_to_vec(&ToMember::Call { id: 7, call: write }));
    let (mut decoded, mut rejected) = (0, 0);
    for round in 0..60_000 {
        let mut bytes = seeds[round % seeds.len()].clone();
        for _ in 0..=rng.next_u64() % 3 {
            let index = rng.next_u64() as usize % bytes.len();
            match rng.next_u64() % 4 {
                0 => bytes.truncate(index.max(1)),
                1 => bytes.insert(index, rng.next_u64() as u8),
                _ => bytes[index] = rng.next_u64() as u8,
            }
        }
        let is_decoded = decodes_canonically::<ToClient>(&bytes)
            | decodes_canonically::<ToMember>(&bytes)
            | decodes_canonically::<HelloResponse>(&bytes);
        *if is_decoded { &mut decoded } else { &mut rejected } += 1;
    }
    assert!(decoded > 1000 && rejected > 1000, "{decoded} decoded, {rejected} rejected");
}
