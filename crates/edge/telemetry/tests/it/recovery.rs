//! Recovery after a restart, a kill or corruption.
//!
//! Set `SYNOD_REWRITE` to regenerate the golden directory of the current format. Once a format is
//! released, its directory is frozen, and a new format gets a new directory.

use std::fs;
use std::path::{Path, PathBuf};

use synod_telemetry::TraceQuery;

use crate::fixtures::{batch, failed, ingest, open, span, trace_id};

/// Copies a directory as a killed process leaves it.
fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        match entry.file_type().unwrap().is_dir() {
            true => copy(&entry.path(), &to),
            false => drop(fs::copy(entry.path(), to).unwrap()),
        }
    }
}

fn span_count(directory: &Path, trace_number: u64) -> usize {
    open(directory).trace(trace_id(trace_number)).unwrap().map_or(0, |trace| trace.spans.len())
}

/// Returns the span files, slices first.
fn files(directory: &Path) -> Vec<PathBuf> {
    let mut files: Vec<_> =
        fs::read_dir(directory.join("spans")).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

#[test]
fn flushed_rows_survive_kill_without_duplicates() {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    let killed = tempfile::tempdir().unwrap();
    for number in 1..=3 {
        ingest(&telemetry, batch("shop", "web", vec![span(1, number, "GET /", number, 1)]));
        telemetry.flush();
    }
    copy(directory.path(), killed.path());
    assert_eq!(span_count(killed.path(), 1), 3);
    // The rows of the open block became a block of their own, and are not read twice.
    assert_eq!(span_count(killed.path(), 1), 3);
    // A written block whose rows are still in the `open` file is not duplicated either.
    let many = (1..=5000).map(|number| span(2, number, "GET /", number, 1)).collect();
    let before = fs::read(directory.path().join("spans/open")).unwrap();
    ingest(&telemetry, batch("shop", "web", many));
    telemetry.flush();
    let later = tempfile::tempdir().unwrap();
    copy(directory.path(), later.path());
    fs::write(later.path().join("spans/open"), before).unwrap();
    let opened = open(later.path());
    let page = opened.traces(&TraceQuery::default()).unwrap();
    assert_eq!(page.traces.iter().map(|item| item.spans).collect::<Vec<_>>(), [4093, 3]);
}

#[test]
fn tolerates_torn_and_corrupt_blocks() {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    for number in 1..=2 {
        let spans = (1..=4096).map(|item| span(number, item, "GET /", item, 1)).collect();
        ingest(&telemetry, batch("shop", "web", spans));
        telemetry.flush();
    }
    drop(telemetry);
    let slice = files(directory.path()).remove(0);
    let bytes = fs::read(&slice).unwrap();
    let half = bytes.len() / 2;
    let span_counts_after = |change: &dyn Fn(&mut Vec<u8>)| {
        let copied = tempfile::tempdir().unwrap();
        copy(directory.path(), copied.path());
        let mut bytes = bytes.clone();
        change(&mut bytes);
        fs::write(copied.path().join("spans").join(slice.file_name().unwrap()), bytes).unwrap();
        let telemetry = open(copied.path());
        let found =
            telemetry.traces(&TraceQuery { text: Some("GET".into()), ..TraceQuery::default() });
        assert!(found.unwrap().traces.len() <= 2);
        let spans = |number| {
            telemetry.trace(trace_id(number)).unwrap().map_or(0, |trace| trace.spans.len())
        };
        let before = (spans(1), spans(2));
        ingest(&telemetry, batch("shop", "web", vec![span(3, 1, "GET /", 1, 1)]));
        drop(telemetry);
        assert_eq!(span_count(copied.path(), 3), 1);
        before
    };
    assert_eq!(span_counts_after(&|_| {}), (4096, 4096));
    for cut in [1, 100, half - 100] {
        assert_eq!(
            span_counts_after(&|bytes| bytes.truncate(bytes.len() - cut)),
            (4096, 0),
            "{cut}"
        );
    }
    for offset in (0..bytes.len()).step_by(bytes.len() / 60) {
        span_counts_after(&|bytes| bytes[offset] ^= 0x55);
    }
}

#[test]
fn opens_all_formats() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/format-1");
    if std::env::var_os("SYNOD_REWRITE").is_some() {
        let _ = fs::remove_dir_all(&golden);
        let telemetry = open(&golden);
        ingest(
            &telemetry,
            batch("shop", "web", vec![failed(span(7, 1, "GET /golden", 1_000, 2_000))]),
        );
        drop(telemetry);
    }
    let copied = tempfile::tempdir().unwrap();
    copy(&golden, copied.path());
    let telemetry = open(copied.path());
    let stored = telemetry.trace(trace_id(7)).unwrap().expect("golden trace exists");
    let [span] = &*stored.spans else { panic!("{stored:?}") };
    assert_eq!((&*span.app, &*span.service, &*span.name), ("shop", "web", "GET /golden"));
    assert_eq!((span.start_us, span.duration_us, span.is_error), (1_000, 2_000, true));
}
