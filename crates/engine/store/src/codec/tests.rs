use std::fmt::Debug;

use synod_base::{
    ClusterId, Digest, KeyspaceId, LogIndex, Revision, Term, decode_all, encode_to_vec,
};

use super::*;
use crate::KeyRange;

/// Asserts that `value` has exactly these bytes, that it round-trips, and that no prefix of them
/// decodes.
fn assert_golden<T: Encode + Decode + Debug>(value: &T, hex: &str) {
    let bytes = encode_to_vec(value);
    let actual: String = synod_base::hex(&bytes);
    let expected: String = hex.split_whitespace().collect();
    assert_eq!(actual, expected, "encoding of {value:?}");
    let decoded = decode_all::<T>(&bytes).expect("canonical bytes decode");
    assert_eq!(format!("{decoded:?}"), format!("{value:?}"));
    for len in 0..bytes.len() {
        assert!(decode_all::<T>(&bytes[..len]).is_err(), "prefix of {len} bytes must not decode");
    }
}

const SECOND: &str = "00ca9a3b00000000";

#[test]
fn error_encoding_is_stable() {
    let reason = || String::from("x");
    let second = Duration::from_secs(1);
    assert_golden(&Error::Busy, "00");
    assert_golden(&Error::Rejected(synod_keyspace::Error::EmptyKey), "01 02");
    assert_golden(&Error::Stopped { reason: reason() }, "02 01000000 78");
    let large = Error::TooLarge { len: 5, max: 4 };
    assert_golden(&large, "03 0500000000000000 0400000000000000");
    assert_golden(&Error::TooStale { age: second }, &format!("04 {SECOND}"));
    assert_golden(&Error::Unknown { reason: reason() }, "05 01000000 78");
    assert_golden(&Error::Unreachable { reason: reason() }, "06 01000000 78");
    assert_golden(&Error::Unsupported { feature: "x".into() }, "07 01000000 78");
    assert_golden(&Error::Denied { reason: "x".into() }, "08 01000000 78");
}

#[test]
fn change_error_encoding_is_stable() {
    let (id, hex) = (MemberId::new(7), "0700000000000000");
    assert_golden(&ClusterChangeError::Busy, "00");
    assert_golden(&ClusterChangeError::MemberExists(id), &format!("01 {hex}"));
    assert_golden(&ClusterChangeError::MemberNotFound(id), &format!("02 {hex}"));
    assert_golden(&ClusterChangeError::NotLearner(id), &format!("03 {hex}"));
    assert_golden(&ClusterChangeError::NotLeader, "04");
    assert_golden(&ClusterChangeError::NotReady(id), &format!("05 {hex}"));
    assert_golden(&ClusterChangeError::PeerUrlExists("x".into()), "06 01000000 78");
    assert_golden(&ClusterChangeError::QuorumAtRisk, "07");
    assert_golden(&ClusterChangeError::Store(Error::Busy), "08 00");
    let late = ClusterChangeError::TransferTimedOut(Duration::from_secs(1));
    assert_golden(&late, &format!("09 {SECOND}"));
    assert_golden(&ClusterChangeError::TooManyLearners(7), &format!("0a {hex}"));
    let url = ClusterChangeError::InvalidUrl { url: "u".into(), reason: "r".into() };
    assert_golden(&url, "0b 01000000 75 01000000 72");
}

#[test]
fn request_encoding_is_stable() {
    assert_golden(&Consistency::Linearizable, "00");
    assert_golden(&Consistency::Serializable, "01");
    assert_golden(&Consistency::Bounded(Duration::from_secs(1)), &format!("02 {SECOND}"));
    let range = KeyRange::key("k");
    let mut watch = WatchRequest { keyspace: KeyspaceId::new(1), range, from: None };
    assert_golden(&watch, "01000000 00 01000000 6b 00");
    watch.from = Some(Revision::new(5));
    assert_golden(&watch, "01000000 00 01000000 6b 01 0500000000000000");
    let new = NewMember { peer_urls: vec!["x".into()], is_learner: true };
    assert_golden(&new, "01000000 01000000 78 01");
}

#[test]
fn response_encoding_is_stable() {
    let capabilities = StoreCapabilities {
        dense_revisions: true,
        apply_suffix: false,
        streams: true,
        own_compaction: false,
        bounded_reads: true,
        sessions: false,
        keyspaces: true,
        detaching_leases: false,
        max_ops: 128,
    };
    assert_golden(&capabilities, "01 00 01 00 01 00 01 00 8000000000000000");
    let second = Duration::from_secs(1);
    let lease = LeaseStatus { id: LeaseId::new(7), ttl: second, remaining: Duration::ZERO };
    assert_golden(&lease, &format!("0700000000000000 {SECOND} 0000000000000000"));
    let info = MemberInfo {
        id: MemberId::new(7),
        name: "n".into(),
        peer_urls: vec!["p".into()],
        client_urls: vec!["c".into()],
        is_learner: true,
    };
    let urls = "01000000 01000000 70 01000000 01000000 63";
    assert_golden(&info, &format!("0700000000000000 01000000 6e {urls} 01"));
    let status = MemberStatus {
        cluster: ClusterId::new(1),
        id: MemberId::new(2),
        leader: Some(MemberId::new(3)),
        term: Term::new(4),
        committed: LogIndex::new(5),
        applied: LogIndex::new(6),
        digest: Digest::default(),
        is_learner: false,
        feature_level: 7,
    };
    let hex = "0100000000000000 0200000000000000 01 0300000000000000 0400000000000000 \
               0500000000000000 0600000000000000 \
               00000000000000000000000000000000 00 07000000";
    assert_golden(&status, hex);
}
