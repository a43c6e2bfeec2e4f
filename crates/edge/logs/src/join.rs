//! Printed lines from their records: long ones are in several, and so are those that came in parts.
//!
//! A record that is cut for its length is followed by the next one at once. One that is shorter was
//! written because the instance had paused in the middle of a line: what there is of it can be shown.

use crate::line::LogLine;
use crate::record::{PIECE_BYTES_MIN, Record, Stream};

/// The most of a printed line that is held in memory; the rest follows as a line of its own.
const HELD_BYTES_MAX: usize = 16 << 20;

/// The lines of one slot that have begun and not ended.
#[derive(Debug)]
pub(crate) struct Joiner {
    service: String,
    slot: u32,
    /// Whether a line is given whole at its end, also if its beginning was given before.
    whole: bool,
    /// At most one for each instance and stream, so a few.
    open: Vec<OpenLine>,
}

#[derive(Debug)]
struct OpenLine {
    instance: String,
    stream: Stream,
    at_us: u64,
    /// What was not given yet, or, where lines are given whole, all of it.
    text: Vec<u8>,
    /// Whether the last record ended because the instance had paused.
    paused: bool,
    /// Whether all of `text` was given.
    given: bool,
    /// Whether something before `text` was given.
    continued: bool,
}

impl Joiner {
    pub(crate) fn new(service: String, slot: u32, whole: bool) -> Self {
        Self { service, slot, whole, open: Vec::new() }
    }

    /// Takes the next record, and gives the line that it ends.
    pub(crate) fn push(&mut self, record: &Record<'_>) -> Option<LogLine> {
        let is_same =
            |line: &OpenLine| line.stream == record.stream && line.instance == record.instance;
        let found = self.open.iter().position(is_same);
        if found.is_none() && !record.continues {
            return Some(LogLine::new(&self.service, self.slot, record, false));
        }
        let mut line = match found {
            Some(index) => self.open.swap_remove(index),
            None => OpenLine::new(record),
        };
        line.text.extend_from_slice(record.line);
        line.at_us = record.at_us;
        line.given = false;
        line.paused = record.line.len() < PIECE_BYTES_MIN;
        if !record.continues {
            return Some(self.line(&line, false));
        }
        let full = (line.text.len() >= HELD_BYTES_MAX).then(|| self.line(&line, true));
        if full.is_some() {
            line.text.clear();
            line.continued = true;
        }
        self.open.push(line);
        full
    }

    /// What there is of a line whose end has not come: where the instance paused, or, when `all` is
    /// wanted, of any. Each part is given once.
    pub(crate) fn unfinished(&mut self, all: bool) -> Option<LogLine> {
        let is_wanted =
            |line: &OpenLine| !line.given && !line.text.is_empty() && (all || line.paused);
        let index = self.open.iter().position(is_wanted)?;
        let given = self.line(&self.open[index], true);
        let line = &mut self.open[index];
        line.given = true;
        if !self.whole {
            line.text.clear();
            line.continued = true;
        }
        Some(given)
    }

    fn line(&self, line: &OpenLine, continues: bool) -> LogLine {
        let record = Record {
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
    fn new(record: &Record<'_>) -> Self {
        Self {
            instance: record.instance.to_owned(),
            stream: record.stream,
            at_us: record.at_us,
            text: Vec::new(),
            paused: false,
            given: false,
            continued: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn joiner(whole: bool) -> Joiner {
        Joiner::new("web".into(), 0, whole)
    }

    fn record<'a>(stream: Stream, line: &'a [u8], continues: bool) -> Record<'a> {
        Record { at_us: 7, stream, continues, instance: "web-0-1", line }
    }

    #[test]
    fn a_line_in_several_records_is_one_and_is_taken_apart_as_one() {
        let mut joiner = joiner(false);
        let text = format!(r#"{{"msg":"ü{}","n":1}}"#, "x".repeat(PIECE_BYTES_MIN));
        // In the middle of a character, as the first release cut them.
        let (first, rest) = text.as_bytes().split_at(9);
        assert_eq!(joiner.push(&record(Stream::Stdout, first, true)), None);
        let other = joiner.push(&record(Stream::Stderr, b"between", false)).unwrap();
        assert_eq!(other.text, "between");
        let line = joiner.push(&record(Stream::Stdout, rest, false)).unwrap();
        assert_eq!((line.text.len(), line.fields["n"].as_u64()), (PIECE_BYTES_MIN + 2, Some(1)));
        assert!(line.text.starts_with('ü') && !line.continues && !line.continued);
    }

    #[test]
    fn an_unfinished_line_is_given_in_parts_that_say_so() {
        let mut joiner = joiner(false);
        joiner.push(&record(Stream::Stdout, b"half ", true));
        let first = joiner.unfinished(false).unwrap();
        assert_eq!((first.text.as_str(), first.continues, first.continued), ("half ", true, false));
        assert_eq!(joiner.unfinished(true), None);
        let rest = joiner.push(&record(Stream::Stdout, br#"{"msg":"x"}"#, false)).unwrap();
        assert_eq!(rest.text, r#"{"msg":"x"}"#, "a part is no line that could be taken apart");
        assert!(!rest.continues && rest.continued);
    }

    #[test]
    fn who_wants_whole_lines_gets_the_beginning_again() {
        let mut joiner = joiner(true);
        joiner.push(&record(Stream::Stdout, b"listening on ", true));
        assert_eq!(joiner.unfinished(false).unwrap().text, "listening on ");
        assert_eq!(joiner.unfinished(false), None);
        let line = joiner.push(&record(Stream::Stdout, b"3000", false)).unwrap();
        assert_eq!((line.text.as_str(), line.continued), ("listening on 3000", false));
    }

    #[test]
    fn a_long_line_is_not_given_while_its_records_come() {
        let mut joiner = joiner(false);
        let piece = vec![b'x'; PIECE_BYTES_MIN];
        joiner.push(&record(Stream::Stdout, &piece, true));
        assert_eq!(joiner.unfinished(false), None);
        assert!(joiner.unfinished(true).is_some_and(|line| line.continues));
    }

    #[test]
    fn a_line_without_end_does_not_fill_the_memory() {
        let mut joiner = joiner(false);
        let piece = vec![b'x'; PIECE_BYTES_MIN];
        let mut given = 0;
        for _ in 0..=HELD_BYTES_MAX / piece.len() {
            let line = joiner.push(&record(Stream::Stdout, &piece, true));
            given += line.map_or(0, |line| line.text.len());
        }
        assert!(given >= HELD_BYTES_MAX);
        assert!(joiner.push(&record(Stream::Stdout, b"end", false)).unwrap().continued);
    }
}
