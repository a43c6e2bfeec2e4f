//! Benchmarks an in-process member on a real disk.
//!
//! Each result comes from one long run over real files, and the restart benchmark reuses the state
//! of the snapshot benchmark. Run it with `cargo bench -p synod-member`. `SYNOD_BENCH_DIR` sets the
//! directory, which defaults to the system's temporary directory and must not be in memory.
//!
//! `cargo bench -p synod-member --bench store -- streams` runs [`streams`] instead.

mod figures;
mod streams;

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use figures::{cpu_seconds, peak_mb, print_percentiles, resident_mb};
use synod_member::{Member, MemberOptions, MemberStore};
use synod_store::{Consistency, KeyRange, Op, Put, RangeRequest, SYNOD, Store, Txn};

/// The same allocator as in the `synod` binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const IN_FLIGHT: usize = 64;
const PUTS: usize = 200_000;
/// Rounds have the same size before and during the snapshot, so that their latencies are
/// comparable. The snapshot's completion is checked after each round.
const PUTS_PER_ROUND: usize = 10_000;
const KEYS: usize = 1_000_000;
const VALUE_LEN: usize = 256;

fn main() {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime");
    let mut args = std::env::args().skip(1);
    let role = args.next().unwrap_or_default();
    if let "reopen" | "restart" = &*role {
        let directory = args.next().expect("the directory to open");
        let directory = Path::new(&directory);
        return match &*role {
            "reopen" => runtime.block_on(streams::reopen(directory)),
            _ => runtime.block_on(bench_restart(directory)),
        };
    }
    let parent = std::env::var_os("SYNOD_BENCH_DIR").unwrap_or(std::env::temp_dir().into());
    let directory = tempfile::tempdir_in(parent).expect("a directory");
    if role == "streams" {
        let numbers = args.filter_map(|text| text.parse().ok()).collect::<Vec<_>>();
        return runtime.block_on(streams::measure(directory.path(), &numbers));
    }
    runtime.block_on(async {
        bench_durable_puts(&directory.path().join("puts")).await;
        bench_large_state(&directory.path().join("large")).await;
    });
}

async fn bench_durable_puts(directory: &Path) {
    let member = Member::open(MemberOptions::new(directory)).expect("an empty directory");
    let cpu = cpu_seconds();
    let (elapsed, mut latencies) = put_keys(&member.store(), 0..PUTS, KEYS).await;
    let cpu = (cpu_seconds() - cpu) / PUTS as f64 * 1e6;
    print_percentiles("put/durable/1-in-flight", &mut put_one_by_one(&member.store()).await);
    let rate = PUTS as f64 / elapsed.as_secs_f64();
    println!("put/durable/64-in-flight: {rate:.0}/s, {cpu:.1} us of CPU per put");
    print_percentiles("put/durable/64-in-flight", &mut latencies);
    member.shutdown().await;
}

async fn bench_large_state(directory: &Path) {
    let mut options = MemberOptions::new(directory);
    // Disable automatic snapshots, to measure one in isolation.
    options.replica.snapshot_after_bytes = u64::MAX;
    let member = Member::open(options.clone()).expect("an empty directory");
    let store = member.store();
    let started = Instant::now();
    fill(&store).await;
    println!("fill/1M-keys: {:.1} s", started.elapsed().as_secs_f64());
    println!("rss/1M-keys: {} MB", resident_mb());

    let mut latencies_before = Vec::new();
    for round in 0..PUTS / PUTS_PER_ROUND {
        latencies_before.append(
            &mut put_keys(&store, round * PUTS_PER_ROUND..(round + 1) * PUTS_PER_ROUND, KEYS)
                .await
                .1,
        );
    }
    print_percentiles("put/64-in-flight/before-snapshot", &mut latencies_before);
    let snapshot = {
        let store = store.clone();
        tokio::spawn(async move {
            let started = Instant::now();
            store.snapshot().await.expect("a snapshot");
            started.elapsed()
        })
    };
    let mut latencies_during = Vec::new();
    let mut round = 0;
    while !snapshot.is_finished() {
        let from = round * PUTS_PER_ROUND % KEYS;
        latencies_during.append(&mut put_keys(&store, from..from + PUTS_PER_ROUND, KEYS).await.1);
        round += 1;
    }
    let elapsed = snapshot.await.expect("task panicked");
    println!(
        "snapshot/1M-keys: {:.1} s, {} puts meanwhile",
        elapsed.as_secs_f64(),
        latencies_during.len()
    );
    print_percentiles("put/64-in-flight/during-snapshot", &mut latencies_during);
    println!("rss/after-snapshot: {} MB", resident_mb());
    drop(store);
    member.shutdown().await;

    for file in fs::read_dir(directory).expect("read data directory").flatten() {
        let len = file.metadata().map_or(0, |metadata| metadata.len());
        if len > 1 << 20 {
            println!("  {} {} MB", file.file_name().display(), len >> 20);
        }
    }
    run_child("restart", directory);
}

/// Runs `role` in a new process, to measure the memory of a restarted member.
fn run_child(role: &str, directory: &Path) {
    let program = std::env::current_exe().expect("get current executable");
    let child = std::process::Command::new(program).arg(role).arg(directory).status();
    assert!(child.expect("spawn child process").success());
}

async fn bench_restart(directory: &Path) {
    let started = Instant::now();
    let member = Member::open(MemberOptions::new(directory)).expect("reopen member");
    let all = RangeRequest { count_only: true, ..RangeRequest::new(SYNOD, KeyRange::all()) };
    let found = member.store().range(all, Consistency::Linearizable).await.expect("readable");
    println!(
        "restart/1M-keys: {:.2} s until the first read, {:.2} s of CPU ({} keys, {} entries replayed)",
        started.elapsed().as_secs_f64(),
        cpu_seconds(),
        found.count,
        member.recovery_report().replayed
    );
    println!("rss/after-restart: {} MB (peak {} MB)", resident_mb(), peak_mb());
    member.shutdown().await;
}

/// Writes a million 24-byte keys, 100 per transaction.
async fn fill(store: &MemberStore) {
    let writers = (0..IN_FLIGHT).map(|writer| {
        let store = store.clone();
        tokio::spawn(async move {
            for batch in (writer..KEYS / 100).step_by(IN_FLIGHT) {
                let puts = (batch * 100..batch * 100 + 100).map(|n| Op::Put(put(n))).collect();
                store.txn(Txn::new(puts)).await.expect("filled");
            }
        })
    });
    for writer in writers.collect::<Vec<_>>() {
        writer.await.expect("task panicked");
    }
}

async fn put_keys(
    store: &MemberStore,
    range: std::ops::Range<usize>,
    key_count: usize,
) -> (Duration, Vec<Duration>) {
    let started = Instant::now();
    let writers = (0..IN_FLIGHT).map(|writer| {
        let (store, range) = (store.clone(), range.clone());
        tokio::spawn(async move {
            let mut latencies = Vec::with_capacity(range.len() / IN_FLIGHT + 1);
            for n in range.skip(writer).step_by(IN_FLIGHT) {
                // A multiplier coprime to the key count scatters the writes.
                let txn = Txn::new(vec![Op::Put(put(n * 7919 % key_count))]);
                let started = Instant::now();
                store.txn(txn).await.expect("put");
                latencies.push(started.elapsed());
            }
            latencies
        })
    });
    let mut latencies = Vec::new();
    for writer in writers.collect::<Vec<_>>() {
        latencies.append(&mut writer.await.expect("task panicked"));
    }
    (started.elapsed(), latencies)
}

async fn put_one_by_one(store: &MemberStore) -> Vec<Duration> {
    let mut latencies = Vec::new();
    for n in 0..5000 {
        let started = Instant::now();
        store.txn(Txn::new(vec![Op::Put(put(n))])).await.expect("put");
        latencies.push(started.elapsed());
    }
    latencies
}

fn put(n: usize) -> Put {
    Put::new(SYNOD, format!("key-{n:020}"), vec![b'v'; VALUE_LEN])
}
