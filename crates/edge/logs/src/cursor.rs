//! Reads a slot's segments in order.
//!
//! Normally only the newest segment grows. But two instances write while one replaces the other,
//! and a shim of the first release stays in its segment until it has filled that by itself. So
//! finished segments are kept open and checked for new records.

use std::fs;
use std::io;
use std::path::PathBuf;

use crate::join::LineJoiner;
use crate::line::LogLine;
use crate::segment::{list_segments, segment_path};
use crate::segment_reader::SegmentReader;

/// The maximum number of finished segments kept open. The one that grew least recently is closed
/// first.
const FINISHED_SEGMENTS_MAX: usize = 8;

/// Reads the lines of one slot in the order in which they were written.
#[derive(Debug)]
pub(crate) struct SlotCursor {
    directory: PathBuf,
    service: String,
    slot: u32,
    joiner: LineJoiner,
    segment: Option<SegmentReader>,
    /// Segments that were read to their end. The one that grew most recently is last.
    finished: Vec<SegmentReader>,
    /// The lowest segment still to read.
    next_sequence: u64,
    last_record: Option<LastRecord>,
    /// The position at which reading stops.
    end: Option<EndPosition>,
}

/// The most recently read record, from which a gap notice takes its time, instance and size
/// estimate.
#[derive(Debug, Default)]
struct LastRecord {
    at_us: u64,
    instance: String,
    /// The number of bytes read from its segment.
    segment_bytes: u64,
}

/// The result of opening the next segment.
enum NextSegment {
    /// Segments were deleted before they were read. Holds the notice for the reader.
    Gap(LogLine),
    /// There is no further segment to read.
    Exhausted,
    /// The segment is open, unless it was just deleted.
    Opened,
}

/// A byte offset in one of a slot's segments.
#[derive(Clone, Copy, Debug)]
struct EndPosition {
    sequence: u64,
    offset: u64,
}

impl SlotCursor {
    /// Creates a cursor at the slot's oldest record. With `whole_lines`, a line that was returned
    /// in part is returned again in full once it is complete.
    pub(crate) fn new(directory: PathBuf, service: String, slot: u32, whole_lines: bool) -> Self {
        Self {
            joiner: LineJoiner::new(service.clone(), slot, whole_lines),
            directory,
            service,
            slot,
            segment: None,
            finished: Vec::new(),
            next_sequence: 0,
            last_record: None,
            end: None,
        }
    }

    /// Seeks to the last `lines` lines, or slightly before them.
    pub(crate) fn seek_tail(&mut self, lines: usize) -> io::Result<()> {
        let mut remaining = lines;
        for sequence in list_segments(&self.directory)?.into_iter().rev() {
            let Some(mut segment) = SegmentReader::open(&self.directory, sequence)? else { break };
            let (start, found) = segment.tail_start(remaining)?;
            remaining = remaining.saturating_sub(found);
            self.next_sequence = sequence;
            // At offset 0, the first record may continue a line from the previous segment.
            if remaining == 0 && start > 0 {
                segment.seek(start);
                self.segment = Some(segment);
                return Ok(());
            }
        }
        Ok(())
    }

    /// Skips the segments whose records are all older than `since_us`.
    pub(crate) fn seek_since(&mut self, since_us: u64) -> io::Result<()> {
        for sequence in list_segments(&self.directory)?.into_iter().rev() {
            let Some(mut segment) = SegmentReader::open(&self.directory, sequence)? else { break };
            self.next_sequence = sequence;
            // If this segment starts before `since_us`, older segments are not needed.
            let first = segment.next_record(|record| record.at_us)?;
            if first.is_some_and(|at_us| at_us < since_us) {
                break;
            }
        }
        Ok(())
    }

    /// Limits reading to the current end of the log, so that a reader finishes even if the instance
    /// prints faster than it reads.
    pub(crate) fn set_end(&mut self) -> io::Result<()> {
        let mut end = EndPosition { sequence: 0, offset: 0 };
        if let Some(&newest) = list_segments(&self.directory)?.last() {
            end = EndPosition { sequence: newest, offset: self.segment_length(newest)? };
        }
        self.end = Some(end);
        Ok(())
    }

    /// Opens the skipped segments, so that records appended to them later are read too.
    pub(crate) fn watch_skipped(&mut self) -> io::Result<()> {
        for sequence in list_segments(&self.directory)? {
            if sequence < self.next_sequence
                && let Some(mut skipped) = SegmentReader::open(&self.directory, sequence)?
            {
                skipped.seek_end(self.segment_length(sequence)?)?;
                self.keep_open(skipped);
            }
        }
        Ok(())
    }

    fn segment_length(&self, sequence: u64) -> io::Result<u64> {
        match fs::metadata(segment_path(&self.directory, sequence)) {
            Ok(metadata) => Ok(metadata.len()),
            // The segment was rotated out.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            Err(error) => Err(error),
        }
    }

    /// Removes the limit set by [`SlotCursor::set_end`].
    pub(crate) fn clear_end(&mut self) {
        self.end = None;
    }

    /// Returns the next line, or `None` if there is none yet.
    pub(crate) fn next(&mut self) -> io::Result<Option<LogLine>> {
        loop {
            let Some(segment) = &mut self.segment else {
                let appended_line = self.next_from_finished()?;
                if appended_line.is_some() {
                    return Ok(appended_line);
                }
                match self.open_next_segment()? {
                    NextSegment::Gap(notice) => return Ok(Some(notice)),
                    NextSegment::Exhausted => {
                        return Ok(self.joiner.next_partial(self.end.is_some()));
                    }
                    NextSegment::Opened => continue,
                }
            };
            let sequence = segment.sequence();
            if self.end.is_some_and(|end| end.is_reached(sequence, segment.offset())) {
                return Ok(self.joiner.next_partial(true));
            }
            let line = next_line(segment, &mut self.joiner, &mut self.last_record)?;
            if line.is_some() {
                return Ok(line);
            }
            if list_segments(&self.directory)?.last().is_none_or(|&newest| newest <= sequence) {
                let appended_line = self.next_from_finished()?;
                let unfinished = || self.joiner.next_partial(self.end.is_some());
                return Ok(appended_line.or_else(unfinished));
            }
            // A writer starts a new segment only after its last record in this one. So if a read
            // after seeing the new segment finds nothing, that writer has finished this one. Other
            // writers may still append to it.
            let line = next_line(segment, &mut self.joiner, &mut self.last_record)?;
            if line.is_some() {
                return Ok(line);
            }
            self.next_sequence = sequence + 1;
            let finished_segment = self.segment.take().expect("a segment is open");
            self.keep_open(finished_segment);
        }
    }

    /// Returns the next line appended to a finished segment.
    fn next_from_finished(&mut self) -> io::Result<Option<LogLine>> {
        if self.end.is_some() {
            return Ok(None);
        }
        for index in (0..self.finished.len()).rev() {
            let line =
                next_line(&mut self.finished[index], &mut self.joiner, &mut self.last_record)?;
            if line.is_some() {
                let grown = self.finished.remove(index);
                self.finished.push(grown);
                return Ok(line);
            }
        }
        Ok(None)
    }

    fn keep_open(&mut self, segment: SegmentReader) {
        if self.finished.len() == FINISHED_SEGMENTS_MAX {
            self.finished.remove(0);
        }
        self.finished.push(segment);
    }

    fn open_next_segment(&mut self) -> io::Result<NextSegment> {
        let next = list_segments(&self.directory)?
            .into_iter()
            .find(|&sequence| sequence >= self.next_sequence);
        let Some(sequence) = next else { return Ok(NextSegment::Exhausted) };
        let removed = sequence - std::mem::replace(&mut self.next_sequence, sequence);
        if let (Some(last), 1..) = (&self.last_record, removed) {
            let megabytes = (removed * last.segment_bytes).div_ceil(1 << 20);
            let text = format!(
                "lines are missing here, about {megabytes} MiB: they were rotated out before \
                 they were read"
            );
            let notice =
                LogLine::notice(&self.service, self.slot, last.at_us, &last.instance, &text);
            return Ok(NextSegment::Gap(notice));
        }
        if self.end.is_some_and(|end| end.is_reached(sequence, 0)) {
            return Ok(NextSegment::Exhausted);
        }
        // The segment may have been deleted since it was listed.
        self.segment = SegmentReader::open(&self.directory, sequence)?;
        Ok(NextSegment::Opened)
    }
}

/// Reads records until they complete a line.
fn next_line(
    segment: &mut SegmentReader,
    joiner: &mut LineJoiner,
    last: &mut Option<LastRecord>,
) -> io::Result<Option<LogLine>> {
    loop {
        let joined = segment.next_record(|record| {
            let last = last.get_or_insert_default();
            last.at_us = record.at_us;
            if last.instance != record.instance {
                record.instance.clone_into(&mut last.instance);
            }
            joiner.push(record)
        })?;
        if let Some(last) = last {
            last.segment_bytes = segment.offset();
        }
        match joined {
            Some(None) => {}
            Some(line) => return Ok(line),
            None => return Ok(None),
        }
    }
}

impl EndPosition {
    fn is_reached(self, sequence: u64, offset: u64) -> bool {
        (sequence, offset) >= (self.sequence, self.offset)
    }
}
