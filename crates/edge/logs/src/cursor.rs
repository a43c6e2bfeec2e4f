//! A place in a slot's segments, moving forward.
//!
//! As a rule only the newest segment grows. But while one instance replaces another, both write, and
//! one of the first release stays in its segment until it has filled that by itself. So segments that were
//! read to their end are kept open and looked into again.

use std::fs;
use std::io;
use std::path::PathBuf;

use crate::join::LineJoiner;
use crate::line::LogLine;
use crate::segment::{segment_path, segments};
use crate::segment_reader::SegmentReader;

/// How many segments that are read are kept open. Those that grew last stay longest.
const FINISHED_SEGMENTS_MAX: usize = 8;

/// Reads the lines of one slot in the order in which they were written.
#[derive(Debug)]
pub(crate) struct SlotCursor {
    directory: PathBuf,
    service: String,
    slot: u32,
    joiner: LineJoiner,
    segment: Option<SegmentReader>,
    /// Older ones, that which grew last at the end.
    finished: Vec<SegmentReader>,
    /// The first segment to look at; older ones are not wanted or were read.
    next_sequence: u64,
    last: Option<LastRecord>,
    /// What lies behind this is not read.
    end: Option<EndPosition>,
}

/// The record that was read last.
#[derive(Debug, Default)]
struct LastRecord {
    at_us: u64,
    instance: String,
    /// How much of its segment was read.
    segment_bytes: u64,
}

/// What came of looking for the next segment.
enum NextSegment {
    /// The next one was removed; this says so.
    Gap(LogLine),
    /// There is none that is wanted.
    Exhausted,
    /// Unless it has just been removed, it is open.
    Opened,
}

/// A place in a slot's segments: so many bytes into one of them.
#[derive(Clone, Copy, Debug)]
struct EndPosition {
    sequence: u64,
    offset: u64,
}

impl SlotCursor {
    /// At the beginning of what is kept of a slot. With `whole`, a line whose beginning was given before its
    /// end was there is given again, whole.
    pub(crate) fn new(directory: PathBuf, service: String, slot: u32, whole: bool) -> Self {
        Self {
            joiner: LineJoiner::new(service.clone(), slot, whole),
            directory,
            service,
            slot,
            segment: None,
            finished: Vec::new(),
            next_sequence: 0,
            last: None,
            end: None,
        }
    }

    /// Moves to before the last `lines` lines, or a little further back.
    pub(crate) fn seek_tail(&mut self, lines: usize) -> io::Result<()> {
        let mut remaining = lines;
        for sequence in segments(&self.directory)?.into_iter().rev() {
            let Some(mut segment) = SegmentReader::open(&self.directory, sequence)? else { break };
            let (start, found) = segment.tail_start(remaining)?;
            remaining = remaining.saturating_sub(found);
            self.next_sequence = sequence;
            // What the first record goes on with is in the segment before.
            if remaining == 0 && start > 0 {
                segment.seek(start);
                self.segment = Some(segment);
                return Ok(());
            }
        }
        Ok(())
    }

    /// Moves past segments that hold nothing from `since_us` on.
    pub(crate) fn seek_since(&mut self, since_us: u64) -> io::Result<()> {
        for sequence in segments(&self.directory)?.into_iter().rev() {
            let Some(mut segment) = SegmentReader::open(&self.directory, sequence)? else { break };
            self.next_sequence = sequence;
            // A segment that begins earlier holds everything later in it or behind it.
            let first = segment.next_record(|record| record.at_us)?;
            if first.is_some_and(|at_us| at_us < since_us) {
                break;
            }
        }
        Ok(())
    }

    /// Makes what is there now the end, so that a reader catches up with an instance that prints
    /// faster than it is read.
    pub(crate) fn set_end(&mut self) -> io::Result<()> {
        let mut end = EndPosition { sequence: 0, offset: 0 };
        if let Some(&newest) = segments(&self.directory)?.last() {
            end = EndPosition { sequence: newest, offset: self.length(newest)? };
        }
        self.end = Some(end);
        Ok(())
    }

    /// Has what is added to segments that are passed over read, too, once it goes on.
    pub(crate) fn watch_skipped(&mut self) -> io::Result<()> {
        for sequence in segments(&self.directory)? {
            if sequence < self.next_sequence
                && let Some(mut skipped) = SegmentReader::open(&self.directory, sequence)?
            {
                skipped.seek_end(self.length(sequence)?)?;
                self.keep_open(skipped);
            }
        }
        Ok(())
    }

    fn length(&self, sequence: u64) -> io::Result<u64> {
        match fs::metadata(segment_path(&self.directory, sequence)) {
            Ok(metadata) => Ok(metadata.len()),
            // It was removed for newer ones.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            Err(error) => Err(error),
        }
    }

    /// Goes on past [`SlotCursor::set_end`].
    pub(crate) fn clear_end(&mut self) {
        self.end = None;
    }

    /// The next line; `None` when there is no more for now.
    pub(crate) fn next(&mut self) -> io::Result<Option<LogLine>> {
        loop {
            let Some(segment) = &mut self.segment else {
                let grown = self.next_from_finished()?;
                if grown.is_some() {
                    return Ok(grown);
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
            let line = next_line(segment, &mut self.joiner, &mut self.last)?;
            if line.is_some() {
                return Ok(line);
            }
            if segments(&self.directory)?.last().is_none_or(|&newest| newest <= sequence) {
                let grown = self.next_from_finished()?;
                let unfinished = || self.joiner.next_partial(self.end.is_some());
                return Ok(grown.or_else(unfinished));
            }
            // A writer moves on only after its last record here. So a later segment seen first, and
            // nothing more read after that, means that this one is done, but for other writers.
            let line = next_line(segment, &mut self.joiner, &mut self.last)?;
            if line.is_some() {
                return Ok(line);
            }
            self.next_sequence = sequence + 1;
            let read = self.segment.take().expect("it was read");
            self.keep_open(read);
        }
    }

    /// What was added to segments that are read.
    fn next_from_finished(&mut self) -> io::Result<Option<LogLine>> {
        if self.end.is_some() {
            return Ok(None);
        }
        for index in (0..self.finished.len()).rev() {
            let line = next_line(&mut self.finished[index], &mut self.joiner, &mut self.last)?;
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

    /// Opens the next segment.
    fn open_next_segment(&mut self) -> io::Result<NextSegment> {
        let next =
            segments(&self.directory)?.into_iter().find(|&sequence| sequence >= self.next_sequence);
        let Some(sequence) = next else { return Ok(NextSegment::Exhausted) };
        let removed = sequence - std::mem::replace(&mut self.next_sequence, sequence);
        if let (Some(last), 1..) = (&self.last, removed) {
            let megabytes = (removed * last.segment_bytes).div_ceil(1 << 20);
            let text = format!(
                "lines are missing here, about {megabytes} MiB: they made room for newer ones before they were \
                 read"
            );
            let notice =
                LogLine::notice(&self.service, self.slot, last.at_us, &last.instance, &text);
            return Ok(NextSegment::Gap(notice));
        }
        if self.end.is_some_and(|end| end.is_reached(sequence, 0)) {
            return Ok(NextSegment::Exhausted);
        }
        // One may have been removed since it was listed.
        self.segment = SegmentReader::open(&self.directory, sequence)?;
        Ok(NextSegment::Opened)
    }
}

/// Reads on to the end of a line.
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
