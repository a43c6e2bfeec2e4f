//! Benchmarks a store with many streams: memory per stream and record, restart time, and the cost
//! of an append compared with an empty store.
//!
//! Usage: `streams [STREAMS] [GB]`. The default is 4 million streams with 20 GB of 1 KB records.

use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use synod_member::{Member, MemberAnnouncement, MemberOptions, MemberStore};
use synod_store::{
    Append, Consistency, Error, Op, RecordSelector, RecordsRequest, Revision, SYNOD, Store,
    StreamRecord, Txn,
};

use crate::figures::{cpu_seconds, peak_mb, print_percentiles, resident_mb};
use crate::{IN_FLIGHT, run_child};

/// The store keeps the deduplication keys of the newest million records in memory. Measuring the
/// baseline after this many records excludes that fixed cost.
const WARMUP_RECORDS: usize = 1 << 20;
/// Records per transaction while filling the store.
const BATCH: usize = 100;
const TIMED_APPENDS: usize = 100_000;
const BODY_LEN: usize = 900;

pub(crate) async fn measure(directory: &Path, args: &[usize]) {
    let streams = args.first().copied().unwrap_or(4_000_000);
    let records = args.get(1).copied().unwrap_or(20) * 1_000_000;
    let member = Member::open(MemberOptions::new(directory)).expect("an empty directory");
    // Announcing raises the feature level, which enables streams.
    member.announce(MemberAnnouncement { name: "bench".into(), ..MemberAnnouncement::default() });
    let store = member.store();
    while let Err(error) = append(&store, 0..1, 1).await {
        assert!(matches!(error, Error::Rejected(_)), "{error}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    append_one_by_one(&store, "empty", 0, 1000).await;

    fill(&store, 0..WARMUP_RECORDS, 1000).await;
    let baseline_mb = resident_mb();
    println!("rss/1M-records-in-1000-streams: {baseline_mb} MB");
    fill(&store, WARMUP_RECORDS..WARMUP_RECORDS + streams, streams).await;
    let with_streams_mb = resident_mb();
    let bytes_each = (with_streams_mb.saturating_sub(baseline_mb) << 20) / streams as u64;
    println!("rss/{streams}-streams: {with_streams_mb} MB, {bytes_each} bytes per stream");
    let started = Instant::now();
    let rest = WARMUP_RECORDS + streams..records.max(WARMUP_RECORDS + streams);
    let count = rest.len().max(1);
    fill(&store, rest, streams).await;
    let bytes_each = (resident_mb().saturating_sub(with_streams_mb) << 20) as f64 / count as f64;
    let rate = count as f64 / started.elapsed().as_secs_f64();
    println!(
        "rss/{records}-records: {} MB (peak {} MB), {bytes_each:.1} bytes per record, {rate:.0} \
         records per second",
        resident_mb(),
        peak_mb()
    );
    append_one_by_one(&store, "full", records.max(WARMUP_RECORDS + streams), streams).await;
    drop(store);
    member.shutdown().await;
    run_child("reopen", directory);
}

/// Opens the directory again, and reads one stream.
pub(crate) async fn reopen(directory: &Path) {
    let started = Instant::now();
    let member = Member::open(MemberOptions::new(directory)).expect("reopen member");
    let selector = RecordSelector::Stream { stream: stream_name(7).into(), after: Revision::ZERO };
    let request =
        RecordsRequest { keyspace: SYNOD, selector, bytes_max: 1 << 20, wait: Duration::ZERO };
    let page = member.store().records(request, Consistency::Linearizable).await;
    println!(
        "restart: {:.2} s until the first stream was read ({} records), {:.2} s of CPU, {} MB (peak {} MB)",
        started.elapsed().as_secs_f64(),
        page.expect("readable").records.len(),
        cpu_seconds(),
        resident_mb(),
        peak_mb()
    );
    member.shutdown().await;
}

/// Appends the numbered records round-robin to `streams` streams.
async fn fill(store: &MemberStore, records: Range<usize>, streams: usize) {
    let writers = (0..IN_FLIGHT).map(|writer| {
        let (store, records) = (store.clone(), records.clone());
        tokio::spawn(async move {
            for first in records.clone().step_by(BATCH).skip(writer).step_by(IN_FLIGHT) {
                let batch = first..(first + BATCH).min(records.end);
                while let Err(error) = append(&store, batch.clone(), streams).await {
                    // Back off until the disk catches up.
                    assert!(matches!(error, Error::Busy), "{error}");
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
            }
        })
    });
    for writer in writers.collect::<Vec<_>>() {
        writer.await.expect("task panicked");
    }
}

async fn append_one_by_one(store: &MemberStore, label: &str, first: usize, streams: usize) {
    let cpu = cpu_seconds();
    let writers = (0..IN_FLIGHT).map(|writer| {
        let store = store.clone();
        tokio::spawn(async move {
            let mut latencies = Vec::with_capacity(TIMED_APPENDS / IN_FLIGHT + 1);
            for index in (first..first + TIMED_APPENDS).skip(writer).step_by(IN_FLIGHT) {
                let started = Instant::now();
                append(&store, index..index + 1, streams).await.expect("appended");
                latencies.push(started.elapsed());
            }
            latencies
        })
    });
    let mut latencies = Vec::new();
    for writer in writers.collect::<Vec<_>>() {
        latencies.append(&mut writer.await.expect("task panicked"));
    }
    let cpu = (cpu_seconds() - cpu) / TIMED_APPENDS as f64 * 1e6;
    println!("append/{label}: {cpu:.1} us of CPU each");
    print_percentiles(&format!("append/{label}/{IN_FLIGHT}-in-flight"), &mut latencies);
}

async fn append(store: &MemberStore, records: Range<usize>, streams: usize) -> Result<(), Error> {
    let ops = records.map(|index| {
        let stream = stream_name(index % streams);
        let record = StreamRecord {
            kind: "order.placed".into(),
            tags: vec![stream.as_str().into()],
            dedup_key: Some(format!("/orders\0{index:032}").into()),
            body: vec![b'x'; BODY_LEN].into(),
        };
        Op::Append(Append::new(SYNOD, stream, vec![record]))
    });
    store.txn(Txn::new(ops.collect())).await.map(drop)
}

fn stream_name(stream: usize) -> String {
    format!("order-{stream:08}")
}
