use alloc::vec;
use core::time::Duration;

use synod_base::Time;

use super::*;
use crate::codec::assert_golden;

fn kv() -> Arc<KeyValue> {
    Arc::new(KeyValue {
        key: "k".into(),
        value: "v".into(),
        create_revision: Revision::new(2),
        mod_revision: Revision::new(3),
        version: 1,
        lease: None,
    })
}

const KV: &str = "01000000 6b 01000000 76 0200000000000000 0300000000000000 0100000000000000 00";

#[test]
fn outcome_encoding_is_stable() {
    assert_golden(&CommandOutcome::Noop, "00");
    assert_golden(&CommandOutcome::Compacted, "02");
    let keyspace = CommandOutcome::Keyspace { id: KeyspaceId::new(2), created: true };
    assert_golden(&keyspace, "03 02000000 01");
    let (id, ttl) = (LeaseId::new(7), Duration::from_secs(5));
    let lease = Lease { id, ttl, generation: 3, granted_at: Time::from_nanos(4) };
    let hex = "04 0700000000000000 0500000000000000 00000000 0300000000000000 0400000000000000";
    assert_golden(&CommandOutcome::LeaseGranted(lease), hex);
    assert_golden(&CommandOutcome::LeaseRevoked(id), "05 0700000000000000");
    assert_golden(&CommandOutcome::LeaseExpired(vec![id]), "06 01000000 0700000000000000");
    assert_golden(&CommandOutcome::SessionOpened(ClientId::new(8)), "07 0800000000000000");
    assert_golden(&CommandOutcome::SessionClosed(ClientId::new(8)), "08 0800000000000000");
}

#[test]
fn txn_response_encoding_is_stable() {
    let range = RangeResponse { kvs: vec![kv()], more: true, count: 2, revision: Revision::new(9) };
    let nested = TxnResponse { succeeded: false, changed: vec![], responses: vec![] };
    let response = TxnResponse {
        succeeded: true,
        changed: vec![(KeyspaceId::new(1), Revision::new(9))],
        responses: vec![
            OpResponse::Range(range),
            OpResponse::Put { key: "k".into(), prev: Some(kv()) },
            OpResponse::Put { key: "k".into(), prev: None },
            OpResponse::Delete { deleted: 1, prev: vec![kv()] },
            OpResponse::Txn(nested),
        ],
    };
    let hex = [
        "01 01 01000000 01000000 0900000000000000 05000000",
        "00 01000000",
        KV,
        "01 0200000000000000 0900000000000000",
        "01 01000000 6b 01",
        KV,
        "01 01000000 6b 00",
        "02 0100000000000000 01000000",
        KV,
        "03 00 00000000 00000000",
    ];
    assert_golden(&CommandOutcome::Txn(response), &hex.concat());
}

#[test]
fn error_encoding_is_stable() {
    let (one, two) = (Revision::new(1), Revision::new(2));
    let (client, keyspace) = (ClientId::new(8), KeyspaceId::new(3));
    let compacted = Error::Compacted { requested: one, compacted: two };
    assert_golden(&compacted, "00 0100000000000000 0200000000000000");
    assert_golden(&Error::DuplicateKey, "01");
    assert_golden(&Error::EmptyKey, "02");
    let ahead = Error::FutureRevision { requested: two, newest: one };
    assert_golden(&ahead, "03 0200000000000000 0100000000000000");
    assert_golden(&Error::InvalidName, "04");
    assert_golden(&Error::KeyNotFound, "05");
    assert_golden(&Error::LeaseExists(LeaseId::new(7)), "06 0700000000000000");
    assert_golden(&Error::LeaseNotFound(LeaseId::new(7)), "07 0700000000000000");
    assert_golden(&Error::LeaseTtlOutOfRange, "08");
    assert_golden(&Error::NestedTooDeep { max: 4 }, "09 0400000000000000");
    let full = Error::QuotaExceeded { keyspace, used: 5, quota: 6 };
    assert_golden(&full, "0a 03000000 0500000000000000 0600000000000000");
    let evicted = Error::ResponseEvicted { client, sequence: 2 };
    assert_golden(&evicted, "0b 0800000000000000 0200000000000000");
    assert_golden(&Error::SessionExpired { client }, "0c 0800000000000000");
    assert_golden(&Error::TooManyKeyspaces { max: 4 }, "0d 0400000000000000");
    assert_golden(&Error::TooManyOps { max: 4 }, "0e 0400000000000000");
    assert_golden(&Error::UnknownKeyspace(keyspace), "0f 03000000");
    assert_golden(&Error::FeatureLevelTooLow { needed: 2, level: 1 }, "10 02000000 01000000");
    let full = Error::RecordQuotaExceeded { keyspace, used: 5, quota: 6 };
    assert_golden(&full, "18 03000000 0500000000000000 0600000000000000");
    assert_golden(&Error::RecordsDropped { oldest: Position::new(7) }, "19 0700000000000000");
    assert_golden(&Error::RecordExists { position: Position::new(7) }, "17 0700000000000000");
}

#[test]
fn result_starts_with_error_flag() {
    let mut bytes = Vec::new();
    encode_result(&Err(Error::EmptyKey), &mut bytes);
    assert_eq!(bytes, [1, 2]);
    assert_eq!(decode_result(&bytes), Ok(Err(Error::EmptyKey)));
    bytes.clear();
    encode_result(&Ok(ApplyEffects::default()), &mut bytes);
    assert_eq!(bytes, [0, 0]);
    assert_eq!(decode_result(&bytes), Ok(Ok(CommandOutcome::Noop)));
    bytes.push(0);
    assert!(decode_result(&bytes).is_err(), "trailing bytes must be rejected");
}

#[test]
fn stats_encoding_is_stable() {
    let stats = KeyspaceStats {
        revision: Revision::new(1),
        compaction: Revision::new(2),
        keys: 3,
        live_bytes: 4,
        history_bytes: 5,
        revisions: 6,
        quota_bytes: 7,
        held_bytes: 8,
    };
    let hex: alloc::string::String =
        (1..9).map(|n| alloc::format!("{n:02x}00000000000000")).collect();
    assert_golden(&stats, &hex);
}
