//! Reads one segment record by record.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::record::{LINE_BYTES_MAX, LogStream, SegmentRecord};
use crate::segment::segment_path;

const CHUNK_BYTES: usize = 64 << 10;
/// An upper bound on a record's length, including the instance id. Longer lines are invalid.
const RECORD_BYTES_MAX: usize = LINE_BYTES_MAX + 4096;

/// A buffered reader of a segment file.
#[derive(Debug)]
pub(crate) struct SegmentReader {
    sequence: u64,
    file: File,
    /// The file offset of `chunk[start]`.
    offset: u64,
    chunk: Vec<u8>,
    start: usize,
}

impl SegmentReader {
    /// Opens a segment. Returns `None` if it has been deleted.
    pub(crate) fn open(directory: &Path, sequence: u64) -> io::Result<Option<Self>> {
        match File::open(segment_path(directory, sequence)) {
            Ok(file) => Ok(Some(Self { sequence, file, offset: 0, chunk: Vec::new(), start: 0 })),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(crate) fn sequence(&self) -> u64 {
        self.sequence
    }

    pub(crate) fn offset(&self) -> u64 {
        self.offset
    }

    /// Seeks to `offset`, which should be the start of a record.
    pub(crate) fn seek(&mut self, offset: u64) {
        self.chunk.clear();
        (self.offset, self.start) = (offset, 0);
    }

    /// Seeks past the last complete record in the first `length` bytes.
    pub(crate) fn seek_end(&mut self, length: u64) -> io::Result<()> {
        // This may land inside a record, but a line break follows.
        self.seek(length.saturating_sub(RECORD_BYTES_MAX as u64));
        while let Some(line_length) = self.line_length()?
            && self.offset + (line_length as u64) < length
        {
            self.skip_line(line_length);
        }
        Ok(())
    }

    /// Scans the segment. Returns the offset of its last `lines` lines and the number found, at
    /// most `lines`. The offset also covers lines that are incomplete in this segment.
    pub(crate) fn tail_start(&mut self, lines: usize) -> io::Result<(u64, usize)> {
        let mut starts = VecDeque::new();
        let mut open: Vec<(LogStream, String, u64)> = Vec::new();
        loop {
            let offset = self.offset;
            let next = self.next_record(|record| {
                let is_same = |(stream, instance, _): &(LogStream, String, u64)| {
                    *stream == record.stream && instance == record.instance
                };
                let found = open.iter().position(is_same);
                match (found, record.continues) {
                    (Some(_), true) => None,
                    (Some(index), false) => Some(open.swap_remove(index).2),
                    (None, false) => Some(offset),
                    (None, true) => {
                        open.push((record.stream, record.instance.to_owned(), offset));
                        None
                    }
                }
            })?;
            let Some(line_start) = next else { break };
            starts.extend(line_start);
            if starts.len() > lines {
                starts.pop_front();
            }
        }
        let open_starts = open.iter().map(|(_, _, start)| *start);
        let start = starts.iter().copied().chain(open_starts).min().unwrap_or(self.offset);
        Ok((start, starts.len()))
    }

    /// Reads the next record, skipping invalid lines.
    pub(crate) fn next_record<T>(
        &mut self,
        mut read: impl FnMut(&SegmentRecord<'_>) -> T,
    ) -> io::Result<Option<T>> {
        while let Some(length) = self.line_length()? {
            let line = &self.chunk[self.start..self.start + length];
            let record = SegmentRecord::parse(line).map(|record| read(&record));
            self.skip_line(length);
            if record.is_some() {
                return Ok(record);
            }
        }
        Ok(None)
    }

    /// Skips `length` bytes and a line break.
    fn skip_line(&mut self, length: usize) {
        self.advance(length + 1);
    }

    fn advance(&mut self, bytes: usize) {
        self.start += bytes;
        self.offset += bytes as u64;
    }

    /// Buffers the next line and returns its length, or `None` if it has no line break yet.
    fn line_length(&mut self) -> io::Result<Option<usize>> {
        let mut searched = 0;
        loop {
            let rest = &self.chunk[self.start..];
            if let Some(end) = rest[searched..].iter().position(|&byte| byte == b'\n') {
                return Ok(Some(searched + end));
            }
            searched = rest.len();
            if searched > RECORD_BYTES_MAX {
                // Too long to be a record, so discard the buffered part.
                self.advance(searched);
                searched = 0;
            }
            if !self.fill()? {
                // Read the incomplete tail again next time. After a failed write, the writer
                // truncates it and writes another record in its place.
                self.chunk.truncate(self.start);
                return Ok(None);
            }
        }
    }

    fn fill(&mut self) -> io::Result<bool> {
        self.chunk.drain(..self.start);
        self.start = 0;
        let buffered = self.chunk.len();
        self.chunk.resize(buffered + CHUNK_BYTES, 0);
        let read = self.file.read_at(&mut self.chunk[buffered..], self.offset + buffered as u64);
        self.chunk.truncate(buffered + read.as_ref().map_or(0, |&count| count));
        Ok(read? > 0)
    }
}
