//! A segment that is being read, record by record.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::record::{LINE_BYTES_MAX, LogStream, SegmentRecord};
use crate::segment::segment_path;

const CHUNK_BYTES: usize = 64 << 10;
/// No record is longer, whatever its instance is called; what seems to be is not a record.
const RECORD_BYTES_MAX: usize = LINE_BYTES_MAX + 4096;

/// A segment's file and a place in it.
#[derive(Debug)]
pub(crate) struct SegmentReader {
    sequence: u64,
    file: File,
    /// Where in the file `chunk[start..]` begins.
    offset: u64,
    chunk: Vec<u8>,
    start: usize,
}

impl SegmentReader {
    /// At the beginning; `None` when there is no such segment any more.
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

    /// How far it was read.
    pub(crate) fn offset(&self) -> u64 {
        self.offset
    }

    /// Goes to the beginning of a record.
    pub(crate) fn seek(&mut self, offset: u64) {
        self.chunk.clear();
        (self.offset, self.start) = (offset, 0);
    }

    /// Goes behind the last whole record of its first `length` bytes.
    pub(crate) fn seek_end(&mut self, length: u64) -> io::Result<()> {
        // In the middle of a record, perhaps; but there is a line break in what follows.
        self.seek(length.saturating_sub(RECORD_BYTES_MAX as u64));
        while let Some(line) = self.line_length()?
            && self.offset + (line as u64) < length
        {
            self.skip_line(line);
        }
        Ok(())
    }

    /// Reads all of it, and says where the last `lines` lines begin, and how many lines there are, up to that
    /// number. Lines whose end is not here begin there or behind it, too.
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

    /// Reads on to the next record; what is none is passed over.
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

    /// Moves over a line of so many bytes and its line break.
    fn skip_line(&mut self, length: usize) {
        self.advance(length + 1);
    }

    fn advance(&mut self, bytes: usize) {
        self.start += bytes;
        self.offset += bytes as u64;
    }

    /// The length of the next line, which then lies whole in the chunk; `None` when its line break
    /// is not there yet.
    fn line_length(&mut self) -> io::Result<Option<usize>> {
        let mut searched = 0;
        loop {
            let rest = &self.chunk[self.start..];
            if let Some(end) = rest[searched..].iter().position(|&byte| byte == b'\n') {
                return Ok(Some(searched + end));
            }
            searched = rest.len();
            if searched > RECORD_BYTES_MAX {
                // Not a record: pass over what was read of it.
                self.advance(searched);
                searched = 0;
            }
            if !self.fill()? {
                // What follows the last line break is read again: a writer that could not write a
                // record whole cuts it off and puts another one there.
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
