//! A record: one line of text in a segment.
//!
//! ```text
//! 1764000000123456 o web-0-7 listening on 40123
//! └ µs since 1970  │ └ instance └ the raw output, up to its line break
//!                  └ stream; with a `+`, the line continues in the next record of the same
//!                    instance and stream
//! ```
//!
//! Readers ignore a record until its line break is written.
//!
//! A line is split into several records if it is too long, or if the instance paused mid-line. Only
//! the first kind of part reaches [`SPLIT_PART_BYTES_MIN`], which lets readers distinguish the two.

use serde::{Deserialize, Serialize};

/// The source of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "LogStream"))]
#[serde(rename_all = "kebab-case")]
pub enum LogStream {
    /// Standard error.
    Stderr,
    /// Standard output.
    Stdout,
    /// A notice from Synod about the instance or its log.
    Synod,
}

/// The maximum output bytes per record. Longer lines are split.
pub(crate) const LINE_BYTES_MAX: usize = 64 << 10;
/// The minimum length of a part of a line that was split for length. Splits respect UTF-8
/// characters, which have at most four bytes.
pub(crate) const SPLIT_PART_BYTES_MIN: usize = LINE_BYTES_MAX - 3;

/// Returns the length of the first `max` bytes of `text`, less any incomplete UTF-8 character at
/// the end. Invalid UTF-8 is not trimmed.
pub(crate) fn utf8_prefix_len(text: &[u8], max: usize) -> usize {
    let text = &text[..max.min(text.len())];
    let last = text.iter().rev().take(4).position(|byte| byte & 0xc0 != 0x80);
    let Some(continuation_bytes) = last else { return text.len() };
    let start = text.len() - 1 - continuation_bytes;
    let length = match text[start] {
        0xc2..=0xdf => 2,
        0xe0..=0xef => 3,
        0xf0..=0xf4 => 4,
        _ => 1,
    };
    if start + length > text.len() { start } else { text.len() }
}

/// A record, borrowing from the segment's bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentRecord<'a> {
    /// Microseconds since the Unix epoch.
    pub at_us: u64,
    pub stream: LogStream,
    /// Whether the line continues in the next record.
    pub continues: bool,
    pub instance: &'a str,
    pub line: &'a [u8],
}

impl<'a> SegmentRecord<'a> {
    /// Appends the record with its line break.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        debug_assert!(!self.line.contains(&b'\n'), "a record is one line");
        let stream = match self.stream {
            LogStream::Stderr => 'e',
            LogStream::Stdout => 'o',
            LogStream::Synod => 's',
        };
        let mark = if self.continues { "+" } else { "" };
        let head = format!("{} {stream}{mark} {} ", self.at_us, self.instance);
        out.extend_from_slice(head.as_bytes());
        out.extend_from_slice(self.line);
        out.push(b'\n');
    }

    /// Parses a record without its line break. Returns `None` if it is invalid, such as the
    /// remainder of a torn record.
    pub(crate) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let mut parts = bytes.splitn(4, |&byte| byte == b' ');
        let mut text = || std::str::from_utf8(parts.next()?).ok();
        let at_us = text()?.parse().ok()?;
        let (stream, continues) = match text()? {
            "e" => (LogStream::Stderr, false),
            "e+" => (LogStream::Stderr, true),
            "o" => (LogStream::Stdout, false),
            "o+" => (LogStream::Stdout, true),
            "s" => (LogStream::Synod, false),
            _ => return None,
        };
        let instance = text()?;
        let line = parts.next()?;
        Some(Self { at_us, stream, continues, instance, line })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn format_is_stable() {
        let record = SegmentRecord {
            at_us: 1_764_000_000_123_456,
            stream: LogStream::Stdout,
            continues: true,
            instance: "web-0-7",
            line: b"listening on  40123",
        };
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        assert_eq!(bytes, b"1764000000123456 o+ web-0-7 listening on  40123\n");
    }

    #[test]
    fn never_splits_characters() {
        let text = "aü€🦀".as_bytes();
        let lengths = [0, 1, 1, 3, 3, 3, 6, 6, 6, 6, 10, 10];
        for (max, length) in lengths.into_iter().enumerate() {
            assert_eq!(utf8_prefix_len(text, max), length, "{max}");
        }
        assert_eq!(utf8_prefix_len(b"\x80\x80\x80\x80\x80", 5), 5);
        assert_eq!(utf8_prefix_len(b"\xff\xff", 2), 2);
    }

    #[test]
    fn rejects_invalid_records() {
        for bytes in [&b""[..], b"12", b"12 o web-0-1", b"x o web-0-1 y", b"1 q web-0-1 y", b"\xff"]
        {
            assert_eq!(SegmentRecord::parse(bytes), None, "{bytes:?}");
        }
    }

    proptest! {
        #[test]
        fn records_round_trip(
            at_us: u64,
            stream in prop_oneof![
                Just((LogStream::Stderr, false)), Just((LogStream::Stdout, true)),
                Just((LogStream::Synod, false)), Just((LogStream::Stdout, false)),
            ],
            instance in "[a-z][a-z0-9-]{0,20}",
            line in proptest::collection::vec(any::<u8>().prop_filter("line", |b| *b != b'\n'), 0..80),
        ) {
            let (stream, continues) = stream;
            let record = SegmentRecord { at_us, stream, continues, instance: &instance, line: &line };
            let mut bytes = Vec::new();
            record.encode(&mut bytes);
            prop_assert_eq!(bytes.pop(), Some(b'\n'));
            prop_assert_eq!(SegmentRecord::parse(&bytes), Some(record));
        }
    }
}
