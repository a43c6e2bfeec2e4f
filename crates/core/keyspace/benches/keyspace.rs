//! Benchmarks of applying entries, range reads, snapshots and restores, both on large states and on
//! the tiny ones that the simulator creates by the thousand.

use std::time::Duration;

use divan::Bencher;
use synod_base::{ClientId, KeyspaceId, LogIndex, Time};
use synod_keyspace::{
    Command, CommandRequest, Compare, CompareOp, HistoryBudget, HoldLimits, KeyCheck, KeyRange,
    Keyspaces, KeyspacesConfig, KeyspacesRestorer, Op, Put, RangeRequest, RequestOrigin, Txn,
};

const SYNOD: KeyspaceId = KeyspaceId::new(1);
const VALUE: [u8; 256] = [b'v'; 256];

fn main() {
    divan::main();
}

fn key(n: u64) -> String {
    format!("/registry/pods/{n:09}")
}

/// Maps consecutive numbers far apart, to spread inserts over the tree.
fn scattered(n: u64, modulus: u64) -> u64 {
    n.wrapping_mul(0x9e37_79b9_7f4a_7c15) % modulus
}

fn request(command: Command) -> CommandRequest {
    CommandRequest { origin: RequestOrigin::default(), time: Time::from_nanos(1), command }
}

fn put(key: &str) -> CommandRequest {
    request(Command::Txn(Txn::new(vec![Op::Put(Put::new(SYNOD, key, VALUE.as_slice()))])))
}

struct KeyspaceBench {
    state: Keyspaces,
    index: u64,
}

impl KeyspaceBench {
    fn with_keys(keys: u64) -> Self {
        let mut new = Self { state: Keyspaces::new(KeyspacesConfig::default()), index: 0 };
        for n in 0..keys {
            new.apply(&put(&key(n)));
        }
        new
    }

    fn apply(&mut self, request: &CommandRequest) {
        self.index += 1;
        self.state.apply(LogIndex::new(self.index), request).expect("no limit is reached");
    }
}

#[divan::bench(args = [10_000, 1_000_000], sample_count = 5, sample_size = 1)]
fn put_new(bencher: Bencher<'_, '_>, keys: u64) {
    let requests: Vec<CommandRequest> =
        (0..keys).map(|n| put(&key(scattered(n, 1 << 40)))).collect();
    bencher
        .counter(divan::counter::ItemsCount::new(keys))
        .with_inputs(|| KeyspaceBench::with_keys(0))
        .bench_local_refs(|bench| requests.iter().for_each(|request| bench.apply(request)));
}

#[divan::bench(args = [10_000, 1_000_000], sample_count = 10, sample_size = 1)]
fn put_over(bencher: Bencher<'_, '_>, keys: u64) {
    let requests: Vec<CommandRequest> =
        (0..100_000).map(|n| put(&key(scattered(n, keys)))).collect();
    let mut bench = KeyspaceBench::with_keys(keys);
    bencher
        .counter(divan::counter::ItemsCount::new(requests.len()))
        .bench_local(|| requests.iter().for_each(|request| bench.apply(request)));
}

#[divan::bench(args = [10_000, 1_000_000], sample_count = 10, sample_size = 1)]
fn txn_compare_and_put(bencher: Bencher<'_, '_>, keys: u64) {
    let txn = |n: u64| {
        let key = key(scattered(n, keys));
        let check = KeyCheck::Version(CompareOp::Greater, 0);
        let range = KeyRange::key(key.as_str());
        let put = Op::Put(Put::new(SYNOD, key, VALUE.as_slice()));
        let read = Op::Range(RangeRequest::new(SYNOD, range.clone()));
        let txn = Txn::new(vec![put, read]).when(Compare { keyspace: SYNOD, range, check });
        request(Command::Txn(txn))
    };
    let requests: Vec<CommandRequest> = (0..100_000).map(txn).collect();
    let mut bench = KeyspaceBench::with_keys(keys);
    bencher
        .counter(divan::counter::ItemsCount::new(requests.len()))
        .bench_local(|| requests.iter().for_each(|request| bench.apply(request)));
}

#[divan::bench(args = [1, 100, 10_000])]
fn range(bencher: Bencher<'_, '_>, key_count: u64) {
    let bench = KeyspaceBench::with_keys(100_000);
    let span = KeyRange::Span(key(50_000).into(), key(50_000 + key_count).into());
    let request = RangeRequest::new(SYNOD, span);
    bencher.bench_local(|| bench.state.range(&request).expect("readable"));
}

#[divan::bench(args = [10_000, 1_000_000], sample_count = 3, sample_size = 1)]
fn snapshot(bencher: Bencher<'_, '_>, keys: u64) {
    let mut bench = KeyspaceBench::with_keys(keys);
    bencher.bench_local(|| {
        let mut cursor = bench.state.start_snapshot();
        let mut bytes = 0;
        while let Some(chunk) = bench.state.next_chunk(&mut cursor, 1 << 16).expect("pinned") {
            bytes += chunk.len();
        }
        bench.state.end_snapshot(&cursor);
        bytes
    });
}

#[divan::bench(args = [10_000, 1_000_000], sample_count = 3, sample_size = 1)]
fn restore(bencher: Bencher<'_, '_>, keys: u64) {
    let mut bench = KeyspaceBench::with_keys(keys);
    let mut cursor = bench.state.start_snapshot();
    let mut chunks = Vec::new();
    while let Some(chunk) = bench.state.next_chunk(&mut cursor, 1 << 20).expect("pinned") {
        chunks.push(chunk);
    }
    drop(bench);
    bencher.bench_local(|| {
        let mut restore = KeyspacesRestorer::new(HoldLimits::default());
        chunks.iter().for_each(|chunk| restore.push(chunk).expect("valid snapshot"));
        restore.finish().expect("valid snapshot")
    });
}

/// Few keys, short values and a short history, as in simulated runs.
struct TinyBench {
    bench: KeyspaceBench,
    requests: Vec<CommandRequest>,
}

impl TinyBench {
    /// If `client` is zero, the puts use no session.
    fn new(client: u64) -> Self {
        let age = Duration::from_secs(1);
        let history = HistoryBudget { bytes: 4096, age, revisions_min: 50 };
        let state = Keyspaces::new(KeyspacesConfig { history, ..KeyspacesConfig::default() });
        let mut bench = KeyspaceBench { state, index: 0 };
        bench.apply(&request(Command::SessionOpen));
        let put = |n: u64| {
            let put = Put::new(SYNOD, format!("k{}", n % 20), format!("value {n}"));
            CommandRequest {
                origin: RequestOrigin {
                    client: ClientId::new(client),
                    sequence: n,
                    signature: None,
                },
                time: Time::from_nanos(1_000_000 * n),
                command: Command::Txn(Txn::new(vec![Op::Put(put)])),
            }
        };
        let mut new = Self { bench, requests: (0..500).map(put).collect() };
        new.run();
        for request in &mut new.requests {
            request.origin.sequence += 500;
            request.time = request.time + Duration::from_millis(500);
        }
        new
    }

    fn run(&mut self) {
        self.requests.iter().for_each(|request| self.bench.apply(request));
    }

    fn snapshot(&mut self) -> Vec<Vec<u8>> {
        let state = &mut self.bench.state;
        let mut cursor = state.start_snapshot();
        let mut chunks = Vec::new();
        while let Some(chunk) = state.next_chunk(&mut cursor, 1 << 16).expect("pinned") {
            chunks.push(chunk);
        }
        state.end_snapshot(&cursor);
        chunks
    }
}

#[divan::bench]
fn tiny_apply(bencher: Bencher<'_, '_>) {
    bencher
        .counter(divan::counter::ItemsCount::new(500_usize))
        .with_inputs(|| TinyBench::new(0))
        .bench_local_refs(TinyBench::run);
}

#[divan::bench]
fn tiny_apply_in_session(bencher: Bencher<'_, '_>) {
    bencher
        .counter(divan::counter::ItemsCount::new(500_usize))
        .with_inputs(|| TinyBench::new(1))
        .bench_local_refs(TinyBench::run);
}

#[divan::bench]
fn tiny_digest(bencher: Bencher<'_, '_>) {
    let tiny = TinyBench::new(1);
    bencher.bench_local(|| tiny.bench.state.digest());
}

#[divan::bench]
fn tiny_new(bencher: Bencher<'_, '_>) {
    bencher.bench_local(|| Keyspaces::new(KeyspacesConfig::default()));
}

#[divan::bench]
fn tiny_new_and_first_put(bencher: Bencher<'_, '_>) {
    let put = put("k");
    bencher.bench_local(|| {
        let mut state = Keyspaces::new(KeyspacesConfig::default());
        state.apply(LogIndex::new(1), &put).expect("accepted");
        state
    });
}

#[divan::bench]
fn tiny_restore(bencher: Bencher<'_, '_>) {
    let chunks = TinyBench::new(1).snapshot();
    bencher.bench_local(|| {
        let mut restore = KeyspacesRestorer::new(HoldLimits::default());
        chunks.iter().for_each(|chunk| restore.push(chunk).expect("valid snapshot"));
        restore.finish().expect("valid snapshot")
    });
}

#[divan::bench]
fn tiny_snapshot(bencher: Bencher<'_, '_>) {
    let mut tiny = TinyBench::new(1);
    bencher.bench_local(|| tiny.snapshot());
}
