//! Many streams with many records: the memory that each takes, how long a restart takes with them, and what an append
//! costs beside one to an empty store.
//!
//! `streams [STREAMS] [GB]` says how many, by default 4 million with 20 GB of records of 1 KB.

use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use synod_member::{Announcement, Member, MemberStore, Options};
use synod_store::{
    Append, Consistency, Error, Op, RecordSelector, RecordsRequest, Revision, SYNOD, Store,
    StreamRecord, Txn,
};

use crate::figures::{cpu_seconds, peak_mb, report, resident_mb};
use crate::{IN_FLIGHT, start_again};

/// The newest million records take memory for their names, so so many come before anything is compared.
const FIRST: usize = 1 << 20;
/// Records of a transaction while the store is filled.
const BATCH: usize = 100;
/// Appends that are measured one by one.
const SINGLE: usize = 100_000;
const BODY_LEN: usize = 900;

pub(crate) async fn measure(directory: &Path, numbers: &[usize]) {
    let streams = numbers.first().copied().unwrap_or(4_000_000);
    let records = numbers.get(1).copied().unwrap_or(20) * 1_000_000;
    let member = Member::open(Options::new(directory)).expect("an empty directory");
    // So that it comes to have streams.
    member.announce(Announcement { name: "bench".into(), ..Announcement::default() });
    let store = member.store();
    while let Err(error) = append(&store, 0..1, 1).await {
        assert!(matches!(error, Error::Refused(_)), "{error}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    append_one_by_one(&store, "empty", 0, 1000).await;

    fill(&store, 0..FIRST, 1000).await;
    let before = resident_mb();
    println!("rss/1M-records-in-1000-streams: {before} MB");
    fill(&store, FIRST..FIRST + streams, streams).await;
    let with_streams = resident_mb();
    let each = (with_streams.saturating_sub(before) << 20) / streams as u64;
    println!("rss/{streams}-streams: {with_streams} MB, {each} bytes per stream");
    let began = Instant::now();
    let rest = FIRST + streams..records.max(FIRST + streams);
    let count = rest.len().max(1);
    fill(&store, rest, streams).await;
    let each = (resident_mb().saturating_sub(with_streams) << 20) as f64 / count as f64;
    let rate = count as f64 / began.elapsed().as_secs_f64();
    println!(
        "rss/{records}-records: {} MB (peak {} MB), {each:.1} bytes per record, {rate:.0} came per second",
        resident_mb(),
        peak_mb()
    );
    append_one_by_one(&store, "full", records.max(FIRST + streams), streams).await;
    drop(store);
    member.shutdown().await;
    start_again("reopen", directory);
}

/// Opens the directory again, and reads one stream.
pub(crate) async fn reopen(directory: &Path) {
    let began = Instant::now();
    let member = Member::open(Options::new(directory)).expect("intact");
    let pick = RecordSelector::Stream { stream: name(7).into(), after: Revision::ZERO };
    let request =
        RecordsRequest { keyspace: SYNOD, pick, bytes_max: 1 << 20, wait: Duration::ZERO };
    let found = member.store().records(request, Consistency::Linearizable).await;
    println!(
        "restart: {:.2} s until the first stream was read ({} records), {:.2} s of CPU, {} MB (peak {} MB)",
        began.elapsed().as_secs_f64(),
        found.expect("readable").records.len(),
        cpu_seconds(),
        resident_mb(),
        peak_mb()
    );
    member.shutdown().await;
}

/// Appends the records with these numbers to as many streams.
async fn fill(store: &MemberStore, records: Range<usize>, streams: usize) {
    let writers = (0..IN_FLIGHT).map(|writer| {
        let (store, records) = (store.clone(), records.clone());
        tokio::spawn(async move {
            for first in records.clone().step_by(BATCH).skip(writer).step_by(IN_FLIGHT) {
                let batch = first..(first + BATCH).min(records.end);
                while let Err(error) = append(&store, batch.clone(), streams).await {
                    // More than the disk takes at once.
                    assert!(matches!(error, Error::Busy), "{error}");
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
            }
        })
    });
    for writer in writers.collect::<Vec<_>>() {
        writer.await.expect("it ran");
    }
}

async fn append_one_by_one(store: &MemberStore, what: &str, first: usize, streams: usize) {
    let cpu = cpu_seconds();
    let writers = (0..IN_FLIGHT).map(|writer| {
        let store = store.clone();
        tokio::spawn(async move {
            let mut latencies = Vec::with_capacity(SINGLE / IN_FLIGHT + 1);
            for nth in (first..first + SINGLE).skip(writer).step_by(IN_FLIGHT) {
                let began = Instant::now();
                append(&store, nth..nth + 1, streams).await.expect("appended");
                latencies.push(began.elapsed());
            }
            latencies
        })
    });
    let mut latencies = Vec::new();
    for writer in writers.collect::<Vec<_>>() {
        latencies.append(&mut writer.await.expect("it ran"));
    }
    let cpu = (cpu_seconds() - cpu) / SINGLE as f64 * 1e6;
    println!("append/{what}: {cpu:.1} us of CPU each");
    report(&format!("append/{what}/{IN_FLIGHT}-in-flight"), &mut latencies);
}

async fn append(store: &MemberStore, records: Range<usize>, streams: usize) -> Result<(), Error> {
    let ops = records.map(|nth| {
        let stream = name(nth % streams);
        let record = StreamRecord {
            kind: "order.placed".into(),
            tags: vec![stream.as_str().into()],
            dedup_key: Some(format!("/orders\0{nth:032}").into()),
            body: vec![b'x'; BODY_LEN].into(),
        };
        Op::Append(Append::new(SYNOD, stream, vec![record]))
    });
    store.txn(Txn::new(ops.collect())).await.map(drop)
}

fn name(stream: usize) -> String {
    format!("order-{stream:08}")
}
