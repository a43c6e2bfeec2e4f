//! Appends an instance's output to its slot's segments. Runs in the shim.
//!
//! A disk error never stops the instance. Records that cannot be written are counted and dropped,
//! and the next successful write includes a notice with the count.
//!
//! Two instances write to the same slot while one replaces the other. So each writer always appends
//! to the newest segment, even if the other created it.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::record::{
    LINE_BYTES_MAX, LogStream, SPLIT_PART_BYTES_MIN, SegmentRecord, utf8_prefix_len,
};
use crate::segment::{SegmentLimits, list_segments, segment_path};

/// The delay after which an unterminated line is written as a partial record.
const PARTIAL_FLUSH_DELAY: Duration = Duration::from_secs(1);

/// The log of one instance, written to its slot's segments.
#[derive(Debug)]
pub struct LogWriter {
    directory: PathBuf,
    limits: SegmentLimits,
    instance: String,
    segment: Option<ActiveSegment>,
    stdout: PartialLine,
    stderr: PartialLine,
    /// The number of lines dropped since the last successful write, and the error.
    unreported_drops: Option<(u64, String)>,
    dropped_lines: u64,
}

/// The unwritten part of a stream's unterminated line.
#[derive(Debug, Default)]
struct PartialLine {
    text: Vec<u8>,
    /// The time to write the text even without a line break.
    due: Option<Instant>,
    /// Whether part of the line has been written, so that a final record must follow.
    is_started: bool,
}

#[derive(Debug)]
struct ActiveSegment {
    sequence: u64,
    file: File,
    bytes: u64,
}

impl LogWriter {
    /// Creates a writer that appends to the newest segment in `directory`. The directory is created
    /// on the first write.
    pub fn new(directory: PathBuf, limits: SegmentLimits, instance: String) -> Self {
        Self {
            directory,
            limits,
            instance,
            segment: None,
            stdout: PartialLine::default(),
            stderr: PartialLine::default(),
            unreported_drops: None,
            dropped_lines: 0,
        }
    }

    /// Returns the total number of lines dropped because of write errors.
    pub fn dropped(&self) -> u64 {
        self.dropped_lines
    }

    /// Returns the error of the last write, if it failed.
    pub fn last_error(&self) -> Option<&str> {
        self.unreported_drops.as_ref().map(|(_, reason)| reason.as_str())
    }

    /// Buffers output and writes the lines that it completes.
    pub fn print(&mut self, at_us: u64, stream: LogStream, bytes: &[u8]) {
        let PartialLine { mut text, mut due, mut is_started } =
            std::mem::take(self.partial(stream));
        text.extend_from_slice(bytes);
        let mut batch = RecordBatch::default();
        let mut rest = &text[..];
        while let Some(end) = rest.iter().position(|&byte| byte == b'\n') {
            let line = rest[..end].strip_suffix(b"\r").unwrap_or(&rest[..end]);
            batch.push_line(at_us, stream, &self.instance, line);
            rest = &rest[end + 1..];
            (due, is_started) = (None, false);
        }
        let rest = batch.push_pieces(at_us, stream, &self.instance, rest);
        if flushable_len(rest) > 0 {
            due.get_or_insert_with(|| Instant::now() + PARTIAL_FLUSH_DELAY);
        }
        *self.partial(stream) = PartialLine { text: rest.to_vec(), due, is_started };
        self.write(at_us, batch);
    }

    /// Returns the time at which [`LogWriter::flush_partial`] is next due.
    pub fn next_flush(&self) -> Option<Instant> {
        [self.stdout.due, self.stderr.due].into_iter().flatten().min()
    }

    /// Writes overdue unterminated lines, so that prompts and progress output are visible.
    pub fn flush_partial(&mut self, at_us: u64, now: Instant) {
        let mut batch = RecordBatch::default();
        for stream in [LogStream::Stdout, LogStream::Stderr] {
            let partial = self.partial(stream);
            if partial.due.is_none_or(|due| due > now) {
                continue;
            }
            (partial.due, partial.is_started) = (None, true);
            let rest = partial.text.split_off(flushable_len(&partial.text));
            let mut text = std::mem::replace(&mut partial.text, rest);
            // Keep the last record short, so that readers do not think it was split for length.
            if text.len() >= SPLIT_PART_BYTES_MIN {
                let rest = text.split_off(utf8_prefix_len(&text, SPLIT_PART_BYTES_MIN / 2));
                batch.push(at_us, stream, true, &self.instance, &text);
                text = rest;
            }
            batch.push(at_us, stream, true, &self.instance, &text);
        }
        if !batch.bytes.is_empty() {
            self.write(at_us, batch);
        }
    }

    /// Writes a notice from Synod into the instance's log.
    pub fn notice(&mut self, at_us: u64, text: &str) {
        let mut batch = RecordBatch::default();
        batch.push(at_us, LogStream::Synod, false, &self.instance, text.as_bytes());
        self.write(at_us, batch);
    }

    /// Terminates and writes any unterminated lines. Otherwise readers would wait for their end,
    /// and return them after the next instance's output.
    pub fn finish(&mut self, at_us: u64) {
        for stream in [LogStream::Stdout, LogStream::Stderr] {
            let partial = self.partial(stream);
            if partial.is_started || !partial.text.is_empty() {
                self.print(at_us, stream, b"\n");
            }
        }
        self.write(at_us, RecordBatch::default());
    }

    fn partial(&mut self, stream: LogStream) -> &mut PartialLine {
        match stream {
            LogStream::Stderr => &mut self.stderr,
            LogStream::Stdout | LogStream::Synod => &mut self.stdout,
        }
    }

    fn write(&mut self, at_us: u64, batch: RecordBatch) {
        let RecordBatch { bytes } = self.with_notice(at_us, batch);
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            match self.append(rest) {
                Ok(written) => {
                    // The notice is the first record, so it has been written.
                    self.unreported_drops = None;
                    rest = &rest[written..];
                }
                Err(error) => {
                    let lines = rest.iter().filter(|&&byte| byte == b'\n').count() as u64;
                    let (before, lines) = match &self.unreported_drops {
                        // Do not count the notice itself as a dropped line.
                        Some((before, _)) => (*before, lines - 1),
                        None => (0, lines),
                    };
                    self.dropped_lines += lines;
                    self.unreported_drops = Some((before + lines, error.to_string()));
                    return;
                }
            }
        }
    }

    /// Prepends a notice about dropped lines, if there are any.
    fn with_notice(&self, at_us: u64, batch: RecordBatch) -> RecordBatch {
        let Some((lines, reason)) = &self.unreported_drops else { return batch };
        let text = format!("{lines} lines are missing here: {reason}");
        let mut with_notice = RecordBatch::default();
        with_notice.push(at_us, LogStream::Synod, false, &self.instance, text.as_bytes());
        with_notice.bytes.extend_from_slice(&batch.bytes);
        with_notice
    }

    /// Writes whole records, at least one, until the segment is full. Returns the number of bytes
    /// written.
    fn append(&mut self, records: &[u8]) -> io::Result<usize> {
        let limit = self.limits.segment_bytes;
        let segment = self.active_segment()?;
        let capacity = usize::try_from(limit.saturating_sub(segment.bytes)).unwrap_or(usize::MAX);
        let last_fitting = capacity.saturating_sub(1).min(records.len());
        let end = records[last_fitting..].iter().position(|&byte| byte == b'\n');
        let piece = &records[..end.map_or(records.len(), |end| last_fitting + end + 1)];
        match segment.file.write_all(piece) {
            Ok(()) => {
                segment.bytes += piece.len() as u64;
                Ok(piece.len())
            }
            Err(error) => {
                // Remove any partly written record. Truncating works even on a full disk.
                let _ = segment.file.set_len(segment.bytes);
                Err(error)
            }
        }
    }

    /// Returns the segment to write to, rotating if needed.
    fn active_segment(&mut self) -> io::Result<&mut ActiveSegment> {
        let is_current = match &mut self.segment {
            Some(segment) => segment.is_current(&self.directory, self.limits)?,
            None => false,
        };
        if !is_current {
            // Close the old segment first, so that a failure leaves none open.
            let min_sequence = self.segment.take().map(|segment| segment.sequence + 1);
            let segment = self.next_segment(min_sequence)?;
            self.segment = Some(segment);
        }
        Ok(self.segment.as_mut().expect("set above"))
    }

    fn next_segment(&self, min_sequence: Option<u64>) -> io::Result<ActiveSegment> {
        fs::create_dir_all(&self.directory)?;
        let present = list_segments(&self.directory)?;
        let newest = present.last().copied().unwrap_or(0);
        let mut segment = self.open_segment(newest.max(min_sequence.unwrap_or(0)))?;
        if segment.bytes >= self.limits.segment_bytes {
            segment = self.open_segment(segment.sequence + 1)?;
        }
        let others = present.iter().filter(|&&sequence| sequence != segment.sequence).count();
        let excess = (others + 1).saturating_sub(self.limits.segments.max(1));
        for sequence in present.iter().take(excess) {
            fs::remove_file(segment_path(&self.directory, *sequence))?;
        }
        Ok(segment)
    }

    fn open_segment(&self, sequence: u64) -> io::Result<ActiveSegment> {
        let path = segment_path(&self.directory, sequence);
        let mut options = OpenOptions::new();
        options.read(true).append(true).create(true).mode(0o600);
        let mut file = options.open(path)?;
        let mut bytes = file.metadata()?.len();
        // A killed shim may have left a torn record. Terminate it, so that it does not corrupt our
        // first one.
        let mut last = [b'\n'];
        if bytes > 0 {
            file.read_exact_at(&mut last, bytes - 1)?;
        }
        if last != [b'\n'] {
            file.write_all(b"\n")?;
            bytes += 1;
        }
        Ok(ActiveSegment { sequence, file, bytes })
    }
}

impl ActiveSegment {
    /// Returns whether this is the newest segment and is not full. Another writer of the slot may
    /// have filled, rotated or deleted it.
    fn is_current(&mut self, directory: &Path, limits: SegmentLimits) -> io::Result<bool> {
        let metadata = self.file.metadata()?;
        self.bytes = metadata.len();
        Ok(self.bytes < limits.segment_bytes
            && metadata.nlink() > 0
            && !segment_path(directory, self.sequence + 1).exists())
    }
}

/// Records to be written together.
#[derive(Debug, Default)]
struct RecordBatch {
    bytes: Vec<u8>,
}

impl RecordBatch {
    fn push_line(&mut self, at_us: u64, stream: LogStream, instance: &str, line: &[u8]) {
        let rest = self.push_pieces(at_us, stream, instance, line);
        self.push(at_us, stream, false, instance, rest);
    }

    /// Splits records off the start of `line` until the rest fits in one, and returns the rest.
    fn push_pieces<'a>(
        &mut self,
        at_us: u64,
        stream: LogStream,
        instance: &str,
        line: &'a [u8],
    ) -> &'a [u8] {
        let mut rest = line;
        while rest.len() > LINE_BYTES_MAX {
            let (piece, after) = rest.split_at(utf8_prefix_len(rest, LINE_BYTES_MAX));
            self.push(at_us, stream, true, instance, piece);
            rest = after;
        }
        rest
    }

    fn push(
        &mut self,
        at_us: u64,
        stream: LogStream,
        continues: bool,
        instance: &str,
        line: &[u8],
    ) {
        SegmentRecord { at_us, stream, continues, instance, line }.encode(&mut self.bytes);
    }
}

/// Returns the length of the part of an unterminated line that can be written. Excludes an
/// incomplete last character, and a carriage return that may start a CRLF.
fn flushable_len(text: &[u8]) -> usize {
    let whole = &text[..utf8_prefix_len(text, text.len())];
    whole.strip_suffix(b"\r").unwrap_or(whole).len()
}
