use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tempfile::TempDir;

use super::*;
use crate::cursor::SlotCursor;
use crate::record::LINE_BYTES_MAX;
use crate::segment::list_segments;

struct TestLogs {
    data: TempDir,
}

impl TestLogs {
    fn new() -> Self {
        Self { data: tempfile::tempdir().unwrap() }
    }

    fn slot(&self, service: &str, slot: u32) -> PathBuf {
        slot_directory(&self.data.path().join("logs"), "shop", service, slot)
    }

    fn writer(&self, service: &str, slot: u32, limits: SegmentLimits) -> LogWriter {
        LogWriter::new(self.slot(service, slot), limits, format!("{service}-{slot}-1"))
    }

    fn print(&self, service: &str, slot: u32, lines: &[(u64, &str)]) {
        let mut writer = self.writer(service, slot, SegmentLimits::default());
        for (at_us, line) in lines {
            writer.print(*at_us, LogStream::Stdout, format!("{line}\n").as_bytes());
        }
    }

    fn query(&self, query: LogQuery) -> LogLines {
        LogReader::new(self.data.path()).query(query).unwrap()
    }

    async fn read(&self, query: LogQuery) -> Vec<String> {
        let mut lines = self.query(query);
        let mut texts = Vec::new();
        while let Some(line) = lines.next().await.unwrap() {
            texts.push(line.text);
        }
        texts
    }
}

fn query_all() -> LogQuery {
    LogQuery::new("shop")
}

fn append(directory: &Path, bytes: &[u8]) {
    let newest = *list_segments(directory).unwrap().last().unwrap();
    let path = super::segment::segment_path(directory, newest);
    OpenOptions::new().append(true).open(path).unwrap().write_all(bytes).unwrap();
}

#[tokio::test]
async fn slots_are_merged_by_time() {
    let logs = TestLogs::new();
    logs.print("web", 0, &[(1_000, "a"), (4_000, "d")]);
    logs.print("web", 1, &[(2_000, "b")]);
    logs.print("api", 0, &[(3_000, "c"), (5_000, "e")]);
    assert_eq!(logs.read(query_all()).await, ["a", "b", "c", "d", "e"]);
    assert_eq!(logs.read(LogQuery { tail: Some(3), ..query_all() }).await, ["c", "d", "e"]);
    assert_eq!(logs.read(LogQuery { since_ms: Some(3), ..query_all() }).await, ["c", "d", "e"]);
    let web = LogQuery { services: vec!["web".into()], tail: Some(2), ..query_all() };
    assert_eq!(logs.read(web).await, ["b", "d"]);
    let one = LogQuery { instance: Some("api-0-1".into()), tail: Some(1), ..query_all() };
    assert_eq!(logs.read(one).await, ["e"]);
    assert!(logs.read(LogQuery::new("other")).await.is_empty());
    let services = LogReader::new(logs.data.path()).services().unwrap();
    assert_eq!(services, [("shop".into(), ["api".into(), "web".into()].into())].into());
}

#[tokio::test]
async fn rotates_segments_and_reads_across_them() {
    let logs = TestLogs::new();
    let limits = SegmentLimits { segment_bytes: 200, segments: 3 };
    let mut writer = logs.writer("web", 0, limits);
    for number in 0..100 {
        writer.print(number * 1000, LogStream::Stdout, format!("line {number}\n").as_bytes());
    }
    assert_eq!(list_segments(&logs.slot("web", 0)).unwrap().len(), 3);
    let retained_lines = logs.read(query_all()).await;
    assert!(retained_lines.len() >= 10 && retained_lines.len() < 40, "{}", retained_lines.len());
    let first = 100 - retained_lines.len();
    let expected: Vec<_> = (first..100).map(|number| format!("line {number}")).collect();
    assert_eq!(retained_lines, expected);
    for tail in [0, 1, 7, 12, retained_lines.len(), 1000] {
        let lines = logs.read(LogQuery { tail: Some(tail), ..query_all() }).await;
        assert_eq!(
            lines,
            retained_lines[retained_lines.len() - tail.min(retained_lines.len())..],
            "tail {tail}"
        );
    }
    for since in [0, 85, 93, 99, 100] {
        let lines = logs.read(LogQuery { since_ms: Some(since), ..query_all() }).await;
        let since = usize::try_from(since).unwrap().max(first);
        assert_eq!(lines, expected[since - first..], "since {since}");
    }
}

#[tokio::test]
async fn splits_large_batch_across_segments() {
    let logs = TestLogs::new();
    let limits = SegmentLimits { segment_bytes: 1000, segments: 3 };
    let mut writer = logs.writer("web", 0, limits);
    let lines: Vec<_> = (0..500).map(|number| format!("line {number}")).collect();
    writer.print(1, LogStream::Stdout, format!("{}\n", lines.join("\n")).as_bytes());
    let retained_lines = logs.read(query_all()).await;
    assert!(retained_lines.len() > 50 && retained_lines.len() < 150, "{}", retained_lines.len());
    assert_eq!(retained_lines, lines[500 - retained_lines.len()..]);
    for sequence in list_segments(&logs.slot("web", 0)).unwrap() {
        let path = super::segment::segment_path(&logs.slot("web", 0), sequence);
        assert!(fs::metadata(path).unwrap().len() < 1100);
    }
}

#[tokio::test]
async fn new_writer_appends_to_last_segment() {
    let logs = TestLogs::new();
    logs.print("web", 0, &[(1, "before")]);
    logs.print("web", 0, &[(2, "after")]);
    assert_eq!(list_segments(&logs.slot("web", 0)).unwrap(), [0]);
    assert_eq!(logs.read(query_all()).await, ["before", "after"]);
}

#[tokio::test]
async fn skips_torn_record() {
    let logs = TestLogs::new();
    logs.print("web", 0, &[(1, "whole")]);
    append(&logs.slot("web", 0), b"2 o web-0-1 to");
    assert_eq!(logs.read(query_all()).await, ["whole"]);
    // The next writer terminates the torn record, which makes its partial text readable.
    logs.print("web", 0, &[(3, "next")]);
    assert_eq!(logs.read(query_all()).await, ["whole", "to", "next"]);
    append(&logs.slot("web", 0), b"\xff\xfenonsense\n");
    logs.print("web", 0, &[(4, "last")]);
    assert_eq!(
        logs.read(LogQuery { since_ms: Some(0), ..query_all() }).await.last().unwrap(),
        "last"
    );
}

#[tokio::test]
async fn follows_new_lines_segments_and_slots() {
    let logs = TestLogs::new();
    let mut lines = logs.query(LogQuery { follow: true, ..query_all() });
    let limits = SegmentLimits { segment_bytes: 64, segments: 2 };
    let mut writer = logs.writer("web", 0, limits);
    for number in 0..20 {
        writer.print(number, LogStream::Stderr, format!("line {number}\n").as_bytes());
        let line = lines.next().await.unwrap().unwrap();
        assert_eq!((line.text, line.stream), (format!("line {number}"), LogStream::Stderr));
    }
    logs.print("api", 3, &[(99, "another slot")]);
    let line = lines.next().await.unwrap().unwrap();
    assert_eq!((line.text.as_str(), line.service.as_str(), line.slot), ("another slot", "api", 3));
}

#[tokio::test]
async fn follower_gets_tail_first() {
    let logs = TestLogs::new();
    logs.print("web", 0, &[(1, "one"), (2, "two"), (3, "three")]);
    let mut lines = logs.query(LogQuery { follow: true, tail: Some(1), ..query_all() });
    assert_eq!(lines.next().await.unwrap().unwrap().text, "three");
    logs.print("web", 0, &[(4, "four")]);
    assert_eq!(lines.next().await.unwrap().unwrap().text, "four");
}

#[tokio::test]
async fn reassembles_split_lines() {
    let logs = TestLogs::new();
    let mut writer = logs.writer("web", 0, SegmentLimits::default());
    writer.print(1, LogStream::Stdout, b"hel");
    writer.print(1, LogStream::Stderr, b"oops\n");
    writer.print(2, LogStream::Stdout, b"lo\r\n\nno end");
    writer.finish(3);
    let long = "ü".repeat(LINE_BYTES_MAX + 5);
    writer.print(4, LogStream::Stdout, long.as_bytes());
    writer.print(4, LogStream::Stdout, b"\n");
    let stored = fs::read(super::segment::segment_path(&logs.slot("web", 0), 0)).unwrap();
    assert!(stored.split(|&byte| byte == b'\n').all(|record| record.len() < LINE_BYTES_MAX + 99));
    assert_eq!(logs.read(query_all()).await, ["oops", "hello", "", "no end", &long]);
    assert_eq!(logs.read(LogQuery { tail: Some(1), ..query_all() }).await, [&*long]);
}

#[tokio::test]
async fn incomplete_line_is_read_in_parts_then_whole() {
    let logs = TestLogs::new();
    let mut writer = logs.writer("web", 0, SegmentLimits::default());
    let mut follower = logs.query(LogQuery { follow: true, ..query_all() });
    let mut whole_line_follower =
        logs.query(LogQuery { follow: true, whole_lines: true, ..query_all() });
    // An incomplete character is held back, and so is a carriage return that may start a CRLF.
    for (printed, expected) in [(&b"fetching \xc3"[..], "fetching "), (b"\xbc 10%\r", "ü 10%")] {
        writer.print(1, LogStream::Stdout, printed);
        let due = writer.next_flush().unwrap();
        writer.flush_partial(2, due.checked_sub(Duration::from_millis(1)).unwrap());
        writer.flush_partial(2, due);
        assert_eq!(writer.next_flush(), None);
        let part = follower.next().await.unwrap().unwrap();
        assert_eq!((part.text.as_str(), part.continues), (expected, true));
        assert!(whole_line_follower.next().await.unwrap().unwrap().text.ends_with(expected));
    }
    assert_eq!(logs.read(query_all()).await, ["fetching ü 10%"]);
    writer.print(3, LogStream::Stderr, b"between\n");
    writer.print(4, LogStream::Stdout, b"\r100%\n");
    for text in ["between", "\r\r100%"] {
        let line = follower.next().await.unwrap().unwrap();
        assert_eq!((line.text.as_str(), line.continues), (text, false));
        assert_eq!(line.continued, text != "between");
    }
    let whole = ["between", "fetching ü 10%\r\r100%"];
    for text in whole {
        assert_eq!(whole_line_follower.next().await.unwrap().unwrap().text, text);
    }
    assert_eq!(logs.read(query_all()).await, whole);
    assert_eq!(logs.read(LogQuery { tail: Some(1), ..query_all() }).await, whole[1..]);
}

#[tokio::test]
async fn unterminated_last_line_keeps_its_position() {
    let logs = TestLogs::new();
    let mut writer = logs.writer("web", 0, SegmentLimits::default());
    writer.print(1, LogStream::Stdout, b"go on? ");
    let due = writer.next_flush().unwrap();
    writer.flush_partial(2, due);
    writer.finish(3);
    let mut next = LogWriter::new(logs.slot("web", 0), SegmentLimits::default(), "web-0-2".into());
    next.print(4, LogStream::Stdout, b"started\n");
    assert_eq!(logs.read(query_all()).await, ["go on? ", "started"]);
    assert_eq!(logs.read(LogQuery { tail: Some(1), ..query_all() }).await, ["started"]);
}

#[tokio::test]
async fn tail_starts_at_line_boundary_across_segments() {
    let logs = TestLogs::new();
    let mut writer = logs.writer("web", 0, SegmentLimits { segment_bytes: 40, segments: 9 });
    for part in ["one ", "two ", "three "] {
        writer.print(1, LogStream::Stdout, part.as_bytes());
        let due = writer.next_flush().unwrap();
        writer.flush_partial(1, due);
    }
    writer.print(2, LogStream::Stdout, b"four\nnext\n");
    assert!(list_segments(&logs.slot("web", 0)).unwrap().len() > 1);
    let lines = ["one two three four", "next"];
    for tail in 0..3 {
        let read = logs.read(LogQuery { tail: Some(tail), ..query_all() }).await;
        assert_eq!(read, lines[2 - tail..], "tail {tail}");
    }
}

/// Two instances write during a replacement, and a shim of the first release stays in its original
/// segment.
#[tokio::test]
async fn follows_all_writers_of_slot() {
    let logs = TestLogs::new();
    let limits = SegmentLimits { segment_bytes: 200, segments: 3 };
    let mut old = logs.writer("web", 0, limits);
    old.print(1, LogStream::Stdout, b"old 0\n");
    let first = super::segment::segment_path(&logs.slot("web", 0), 0);
    let mut first_release_writer = OpenOptions::new().append(true).open(first).unwrap();
    let mut early = logs.query(LogQuery { follow: true, ..query_all() });
    assert_eq!(early.next().await.unwrap().unwrap().text, "old 0");
    let mut followers = vec![early];
    let mut new = logs.writer("web", 0, limits);
    for round in 0..40 {
        if followers.len() == 1 && list_segments(&logs.slot("web", 0)).unwrap().len() == 2 {
            let mut late = logs.query(LogQuery { follow: true, tail: Some(1), ..query_all() });
            late.next().await.unwrap().unwrap();
            followers.push(late);
        }
        new.print(2, LogStream::Stdout, format!("new {round}\n").as_bytes());
        old.print(2, LogStream::Stdout, format!("old {round}\n").as_bytes());
        writeln!(first_release_writer, "2 o web-0-0 released {round}").unwrap();
        for follower in &mut followers {
            let mut texts = Vec::new();
            while texts.len() < 3 {
                texts.push(follower.next().await.unwrap().unwrap().text);
            }
            texts.sort();
            assert_eq!(texts, ["new", "old", "released"].map(|name| format!("{name} {round}")));
        }
    }
    assert_eq!(followers.len(), 2);
    // Both current writers have moved on to retained segments.
    let retained_lines = logs.read(query_all()).await;
    assert!(retained_lines.ends_with(&["new 39".into(), "old 39".into()]), "{retained_lines:?}");
}

#[tokio::test]
async fn slow_reader_gets_gap_notice() {
    let logs = TestLogs::new();
    let limits = SegmentLimits { segment_bytes: 100, segments: 2 };
    let mut writer = logs.writer("web", 0, limits);
    writer.print(1, LogStream::Stdout, b"first\n");
    let mut cursor = SlotCursor::new(logs.slot("web", 0), "web".into(), 0, false);
    assert_eq!(cursor.next().unwrap().unwrap().text, "first");
    for number in 0..50 {
        writer.print(2, LogStream::Stdout, format!("line {number}\n").as_bytes());
    }
    let rest: Vec<_> = std::iter::from_fn(|| cursor.next().unwrap()).collect();
    let gap = rest.iter().position(|line| line.stream == LogStream::Synod).unwrap();
    assert!(rest[gap].text.starts_with("lines are missing here"), "{:?}", rest[gap]);
    assert_eq!(rest.last().unwrap().text, "line 49");
    let texts =
        |lines: &[LogLine]| lines.iter().filter(|line| line.text.starts_with("line ")).count();
    assert!(texts(&rest[..gap]) > 0 && texts(&rest) < 50);
}

#[tokio::test]
async fn counts_and_reports_dropped_lines() {
    let logs = TestLogs::new();
    let directory = logs.slot("web", 0);
    let mut writer = logs.writer("web", 0, SegmentLimits::default());
    // A file in place of the directory makes every write fail, even for root.
    fs::create_dir_all(directory.parent().unwrap()).unwrap();
    fs::write(&directory, "").unwrap();
    writer.print(1, LogStream::Stdout, b"one\ntwo\n");
    writer.print(2, LogStream::Stdout, b"three\n");
    assert_eq!(writer.dropped(), 3);
    fs::remove_file(&directory).unwrap();
    writer.print(3, LogStream::Stdout, b"four\n");
    assert_eq!(writer.dropped(), 3);
    let lines = logs.read(query_all()).await;
    assert!(lines[0].starts_with("3 lines are missing here: "), "{lines:?}");
    assert_eq!(lines[1..], ["four"]);
}

/// A query without `follow` finishes, however fast the instance prints.
#[tokio::test]
async fn query_stops_at_initial_end() {
    let logs = TestLogs::new();
    logs.print("web", 0, &[(1_000, "a"), (2_000, "b")]);
    let slot = logs.slot("web", 0);
    let mut cursor = SlotCursor::new(slot.clone(), "web".into(), 0, false);
    cursor.set_end().unwrap();
    let limits = SegmentLimits { segment_bytes: 1, segments: 9 };
    let mut writer = logs.writer("web", 0, limits);
    for text in ["c", "d"] {
        writer.print(3_000, LogStream::Stdout, format!("{text}\n").as_bytes());
    }
    assert!(
        list_segments(&slot).unwrap().len() > 1,
        "the later lines are in segments of their own"
    );
    let rest = |cursor: &mut SlotCursor| -> Vec<String> {
        std::iter::from_fn(|| cursor.next().unwrap()).map(|line| line.text).collect()
    };
    assert_eq!(rest(&mut cursor), ["a", "b"]);
    cursor.clear_end();
    assert_eq!(rest(&mut cursor), ["c", "d"]);

    // The same through the public API, with a writer that never pauses.
    let done = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(false));
    let printing = {
        let mut writer = logs.writer("web", 1, SegmentLimits::default());
        let done = done.clone();
        let lines = "0123456789\n".repeat(5_000);
        std::thread::spawn(move || {
            while !done.load(std::sync::atomic::Ordering::Relaxed) {
                writer.print(4_000, LogStream::Stdout, lines.as_bytes());
            }
        })
    };
    let read = async {
        for tail in [Some(2), None] {
            let mut lines = logs.query(LogQuery { tail, ..query_all() });
            while lines.next().await.unwrap().is_some() {}
        }
    };
    let ended = tokio::time::timeout(std::time::Duration::from_secs(20), read).await;
    done.store(true, std::sync::atomic::Ordering::Relaxed);
    printing.join().unwrap();
    ended.expect("the query finishes while the writer is running");
}

#[tokio::test]
async fn filters_by_level_text_and_trace() {
    let logs = TestLogs::new();
    let trace = "4bf92f3577b34da6a3ce929d0e0e4736";
    let lines = [
        r#"{"level":"info","msg":"paid","n":1}"#.to_owned(),
        format!(r#"{{"level":"warn","msg":"late","traceId":"{trace}"}}"#),
        format!(r#"{{"fields":{{"message":"odd","trace_id":"{trace}"}}}}"#),
        format!(r#"{{"msg":"asked","traceparent":"00-{trace}-00f067aa0ba902b7-01"}}"#),
        "Traceback (most recent call last):".to_owned(),
        "  File \"pay.py\"".to_owned(),
        "KeyError: 'card'".to_owned(),
        "GET / 200".to_owned(),
    ];
    let lines: Vec<_> =
        (1..).map(|index| index * 1000).zip(lines.iter().map(String::as_str)).collect();
    logs.print("web", 0, &lines);
    let read = async |filter, tail| logs.read(LogQuery { filter, tail, ..query_all() }).await;
    let level = |level| LogFilter { level: Some(level), ..LogFilter::default() };
    let errors = [lines[4].1, lines[5].1, lines[6].1];
    assert_eq!(read(level(LogLevel::Error), None).await, errors);
    assert_eq!(read(level(LogLevel::Warn), None).await[..2], ["late", lines[4].1]);
    // The filter applies before the tail.
    assert_eq!(read(level(LogLevel::Warn), Some(4)).await[0], "late");
    let by_trace = LogFilter { trace: Some(trace.into()), ..LogFilter::default() };
    assert_eq!(read(by_trace.clone(), None).await, ["late", lines[2].1, "asked"]);
    assert_eq!(read(LogFilter { text: Some("LATE".into()), ..by_trace }, None).await, ["late"]);
    // The text filter also searches JSON fields.
    let text = LogFilter { text: Some("\"n\":1".into()), ..LogFilter::default() };
    assert_eq!(read(text, None).await, ["paid"]);
}
