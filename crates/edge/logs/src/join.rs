//! Reassembles lines that are stored in several records.
//!
//! A record that was split for length is followed at once by the rest. A shorter partial record
//! means that the instance paused mid-line, so that part can be shown right away.

use crate::line::LogLine;
use crate::record::{LogStream, SPLIT_PART_BYTES_MIN, SegmentRecord};

/// The maximum buffered length of a line. The rest is emitted as a separate line.
const BUFFERED_BYTES_MAX: usize = 16 << 20;

/// Buffers the incomplete lines of one slot.
#[derive(Debug)]
pub(crate) struct LineJoiner {
    service: String,
    slot: u32,
    /// Whether to emit a completed line in full, even if its start was already emitted.
    whole_lines: bool,
    /// At most one per instance and stream, so the list is short.
    open_lines: Vec<OpenLine>,
}

#[derive(Debug)]
struct OpenLine {
    instance: String,
    stream: LogStream,
    at_us: u64,
    /// The text not yet emitted or, with `whole_lines`, the entire line so far.
    text: Vec<u8>,
    /// Whether the last record ended because the instance had paused.
    paused: bool,
    /// Whether all of `text` has been emitted.
    emitted: bool,
    /// Whether a part before `text` has been emitted.
    continued: bool,
}

impl LineJoiner {
    pub(crate) fn new(service: String, slot: u32, whole_lines: bool) -> Self {
        Self { service, slot, whole_lines, open_lines: Vec::new() }
    }

    /// Adds a record, and returns the line that it completes, if any.
    pub(crate) fn push(&mut self, record: &SegmentRecord<'_>) -> Option<LogLine> {
        let is_same =
            |line: &OpenLine| line.stream == record.stream && line.instance == record.instance;
        let found = self.open_lines.iter().position(is_same);
        if found.is_none() && !record.continues {
            return Some(LogLine::new(&self.service, self.slot, record, false));
        }
        let mut line = match found {
            Some(index) => self.open_lines.swap_remove(index),
            None => OpenLine::new(record),
        };
        line.text.extend_from_slice(record.line);
        line.at_us = record.at_us;
        line.emitted = false;
        line.paused = record.line.len() < SPLIT_PART_BYTES_MIN;
        if !record.continues {
            return Some(self.line(&line, false));
        }
        let full = (line.text.len() >= BUFFERED_BYTES_MAX).then(|| self.line(&line, true));
        if full.is_some() {
            line.text.clear();
            line.continued = true;
        }
        self.open_lines.push(line);
        full
    }

    /// Returns an incomplete line at which the instance paused or, with `all`, any incomplete line.
    /// Each part is returned once.
    pub(crate) fn next_partial(&mut self, all: bool) -> Option<LogLine> {
        let is_due =
            |line: &OpenLine| !line.emitted && !line.text.is_empty() && (all || line.paused);
        let index = self.open_lines.iter().position(is_due)?;
        let emitted = self.line(&self.open_lines[index], true);
        let line = &mut self.open_lines[index];
        line.emitted = true;
        if !self.whole_lines {
            line.text.clear();
            line.continued = true;
        }
        Some(emitted)
    }

    fn line(&self, line: &OpenLine, continues: bool) -> LogLine {
        let record = SegmentRecord {
            at_us: line.at_us,
            stream: line.stream,
            continues,
            instance: &line.instance,
            line: &line.text,
        };
        LogLine::new(&self.service, self.slot, &record, line.continued)
    }
}

impl OpenLine {
    fn new(record: &SegmentRecord<'_>) -> Self {
        Self {
            instance: record.instance.to_owned(),
            stream: record.stream,
            at_us: record.at_us,
            text: Vec::new(),
            paused: false,
            emitted: false,
            continued: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn joiner(whole_lines: bool) -> LineJoiner {
        LineJoiner::new("web".into(), 0, whole_lines)
    }

    fn record<'a>(stream: LogStream, line: &'a [u8], continues: bool) -> SegmentRecord<'a> {
        SegmentRecord { at_us: 7, stream, continues, instance: "web-0-1", line }
    }

    #[test]
    fn joins_records_before_parsing_json() {
        let mut joiner = joiner(false);
        let text = format!(r#"{{"msg":"ü{}","n":1}}"#, "x".repeat(SPLIT_PART_BYTES_MIN));
        // Split inside a character, as the first release did.
        let (first, rest) = text.as_bytes().split_at(9);
        assert_eq!(joiner.push(&record(LogStream::Stdout, first, true)), None);
        let other = joiner.push(&record(LogStream::Stderr, b"between", false)).unwrap();
        assert_eq!(other.text, "between");
        let line = joiner.push(&record(LogStream::Stdout, rest, false)).unwrap();
        assert_eq!(
            (line.text.len(), line.fields["n"].as_u64()),
            (SPLIT_PART_BYTES_MIN + 2, Some(1))
        );
        assert!(line.text.starts_with('ü') && !line.continues && !line.continued);
    }

    #[test]
    fn emits_incomplete_line_in_flagged_parts() {
        let mut joiner = joiner(false);
        joiner.push(&record(LogStream::Stdout, b"half ", true));
        let first = joiner.next_partial(false).unwrap();
        assert_eq!((first.text.as_str(), first.continues, first.continued), ("half ", true, false));
        assert_eq!(joiner.next_partial(true), None);
        let rest = joiner.push(&record(LogStream::Stdout, br#"{"msg":"x"}"#, false)).unwrap();
        assert_eq!(rest.text, r#"{"msg":"x"}"#, "a partial line is not parsed as JSON");
        assert!(!rest.continues && rest.continued);
    }

    #[test]
    fn whole_mode_repeats_start_of_line() {
        let mut joiner = joiner(true);
        joiner.push(&record(LogStream::Stdout, b"listening on ", true));
        assert_eq!(joiner.next_partial(false).unwrap().text, "listening on ");
        assert_eq!(joiner.next_partial(false), None);
        let line = joiner.push(&record(LogStream::Stdout, b"3000", false)).unwrap();
        assert_eq!((line.text.as_str(), line.continued), ("listening on 3000", false));
    }

    #[test]
    fn holds_back_line_split_for_length() {
        let mut joiner = joiner(false);
        let piece = vec![b'x'; SPLIT_PART_BYTES_MIN];
        joiner.push(&record(LogStream::Stdout, &piece, true));
        assert_eq!(joiner.next_partial(false), None);
        assert!(joiner.next_partial(true).is_some_and(|line| line.continues));
    }

    #[test]
    fn bounds_memory_for_endless_line() {
        let mut joiner = joiner(false);
        let piece = vec![b'x'; SPLIT_PART_BYTES_MIN];
        let mut emitted = 0;
        for _ in 0..=BUFFERED_BYTES_MAX / piece.len() {
            let line = joiner.push(&record(LogStream::Stdout, &piece, true));
            emitted += line.map_or(0, |line| line.text.len());
        }
        assert!(emitted >= BUFFERED_BYTES_MAX);
        assert!(joiner.push(&record(LogStream::Stdout, b"end", false)).unwrap().continued);
    }
}
