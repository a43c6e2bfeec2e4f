//! The workloads of the load benchmark.

use std::time::{Duration, Instant};

use bytes::Bytes;
use synod_etcd_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use synod_etcd_proto::etcdserverpb::request_op::Request;
use synod_etcd_proto::etcdserverpb::response_op::Response;
use synod_etcd_proto::etcdserverpb::{
    Compare, LeaseGrantRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse,
};

use crate::connection::BenchConnection;

/// The number of keys that puts and gets use.
const KEYS: usize = 10_000;

/// A stride coprime with `KEYS`, so that all keys are visited, without locality.
const STRIDE: usize = 7919;

const VALUE: [u8; 256] = [b'x'; 256];

/// The number of puts per transaction: etcd's default `--max-txn-ops`.
const FILL_BATCH_SIZE: usize = 128;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LoadCase {
    /// Linearizable reads of one key.
    Get,
    /// Grants of leases that outlive the load.
    Lease,
    Put,
    /// Compare-and-swap on a key's revision.
    Txn,
}

impl LoadCase {
    pub(crate) fn parse(name: &str) -> Self {
        match name {
            "get" => Self::Get,
            "lease" => Self::Lease,
            "put" => Self::Put,
            "txn" => Self::Txn,
            _ => panic!("unknown case `{name}`"),
        }
    }
}

/// Runs `count` sequential operations, and returns their latencies.
pub(crate) async fn run_client(
    case: LoadCase,
    connection: BenchConnection,
    number: usize,
    count: usize,
) -> Vec<Duration> {
    let (mut kv, mut lease) = (connection.kv(), connection.lease());
    let mut latencies = Vec::with_capacity(count);
    let mut last_revision = 0;
    for iteration in 0..count {
        let key = key((number * count + iteration).wrapping_mul(STRIDE) % KEYS);
        let started = Instant::now();
        match case {
            LoadCase::Get => {
                let range = RangeRequest { key, ..RangeRequest::default() };
                kv.range(range).await.unwrap();
            }
            LoadCase::Lease => {
                lease.lease_grant(LeaseGrantRequest { ttl: 3600, id: 0 }).await.unwrap();
            }
            LoadCase::Put => {
                kv.put(put(key)).await.unwrap();
            }
            LoadCase::Txn => {
                // The first compare fails if an earlier run left the key behind. The response then
                // has the key's revision.
                let key = format!("txn-{number:04}").into();
                let response =
                    kv.txn(compare_and_put(key, last_revision)).await.unwrap().into_inner();
                assert!(response.succeeded || iteration == 0, "another client wrote the key");
                last_revision = revision_after(&response);
            }
        }
        latencies.push(started.elapsed());
    }
    latencies
}

/// Writes `keys` keys in ascending order.
pub(crate) async fn fill(keys: usize, address: &str) {
    let mut kv = BenchConnection::open(address).await.kv();
    for first in (0..keys).step_by(FILL_BATCH_SIZE) {
        let puts = first..keys.min(first + FILL_BATCH_SIZE);
        let success = puts.map(|number| op(put(format!("fill-{number:08}").into()))).collect();
        kv.txn(TxnRequest { success, ..TxnRequest::default() }).await.unwrap();
    }
    println!("filled");
}

/// Waits until the member serves a linearizable read. `key` must exist by then.
pub(crate) async fn wait_until_ready(address: &str, key: Option<&str>) {
    let range = RangeRequest {
        key: Bytes::copy_from_slice(key.unwrap_or("any").as_bytes()),
        ..RangeRequest::default()
    };
    loop {
        if let Ok(connection) = BenchConnection::try_open(address).await
            && let Ok(found) = connection.kv().range(range.clone()).await
        {
            assert!(key.is_none() || found.into_inner().count == 1, "the key is lost");
            println!("ready");
            return;
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

pub(crate) fn put(key: Bytes) -> PutRequest {
    PutRequest { key, value: Bytes::from_static(&VALUE), ..PutRequest::default() }
}

fn key(number: usize) -> Bytes {
    format!("key-{number:08}").into()
}

fn op(put: PutRequest) -> RequestOp {
    RequestOp { request: Some(Request::RequestPut(put)) }
}

fn compare_and_put(key: Bytes, revision: i64) -> TxnRequest {
    let compare = Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        key: key.clone(),
        range_end: Bytes::new(),
        target_union: Some(TargetUnion::ModRevision(revision)),
    };
    let range = RangeRequest { key: key.clone(), ..RangeRequest::default() };
    let failure = vec![RequestOp { request: Some(Request::RequestRange(range)) }];
    TxnRequest { compare: vec![compare], success: vec![op(put(key))], failure }
}

fn revision_after(response: &TxnResponse) -> i64 {
    match response.responses[0].response.as_ref().unwrap() {
        Response::ResponseRange(found) => found.kvs[0].mod_revision,
        _ => response.header.unwrap().revision,
    }
}
