//! Paging across block boundaries and equal timestamps.

use synod_otlp_proto::logs::v1::LogRecord;
use synod_telemetry::{LogQuery, Telemetry, TraceQuery};

use crate::fixtures::{batch, ingest, logs, open, span};

/// Adds a log record and a trace at each of `times_us`.
fn fill(telemetry: &Telemetry, times_us: &[u64]) {
    let log = |at_us: &u64| LogRecord { time_unix_nano: at_us * 1000, ..LogRecord::default() };
    ingest(telemetry, logs(times_us.iter().map(log).collect()));
    let spans = (1..).zip(times_us).map(|(number, at_us)| span(number, 1, "GET /", *at_us, 1));
    ingest(telemetry, batch("shop", "web", spans.collect()));
}

fn page_lengths(page: impl Fn(Option<u64>) -> (usize, Option<u64>)) -> Vec<usize> {
    let (mut lengths, mut until_us) = (Vec::new(), None);
    loop {
        let (length, next) = page(until_us);
        lengths.push(length);
        until_us = next;
        if until_us.is_none() {
            return lengths;
        }
    }
}

#[track_caller]
fn assert_page_lengths(times_us: &[u64], limit: usize, lengths: &[usize]) {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    fill(&telemetry, times_us);
    let logs = page_lengths(|until_us| {
        let page = telemetry.logs(&LogQuery { limit, until_us, ..LogQuery::default() }).unwrap();
        (page.logs.len(), page.next_until_us)
    });
    let traces = page_lengths(|until_us| {
        let query = TraceQuery { limit, until_us, ..TraceQuery::default() };
        let page = telemetry.traces(&query).unwrap();
        (page.traces.len(), page.next_until_us)
    });
    assert_eq!((&*logs, &*traces), (lengths, lengths));
}

#[test]
fn paging_continues_past_block_boundary() {
    let times_us: Vec<_> = (1..=4096 + 500).collect();
    assert_page_lengths(&times_us, 500, &[500, 500, 500, 500, 500, 500, 500, 500, 500, 96]);
    assert_page_lengths(&[1, 2, 3, 4], 2, &[2, 2]);
}

#[test]
fn page_includes_timestamp_ties() {
    assert_page_lengths(&[1, 1, 1, 2, 2, 2], 2, &[3, 3]);
    assert_page_lengths(&[1, 2, 2, 2, 3], 2, &[4, 1]);
    // The ties span two blocks.
    assert_page_lengths(&[vec![1], vec![2; 4500]].concat(), 10, &[4500, 1]);
}

/// A page exceeds its limit by at most 5,000 rows with the same timestamp. The remaining ties are
/// skipped.
#[test]
fn limits_timestamp_ties() {
    assert_page_lengths(&[vec![1], vec![2; 6000]].concat(), 10, &[5010, 1]);
}
