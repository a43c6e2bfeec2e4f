//! A place in a slot's segments, moving forward.
//!
//! As a rule only the newest segment grows. But while one instance replaces another, both write, and
//! one of the first release stays in its segment until it has filled that by itself. So segments that were
//! read to their end are kept open and looked into again.

use std::fs;
use std::io;
use std::path::PathBuf;

use crate::join::Joiner;
use crate::line::LogLine;
use crate::open_segment::OpenSegment;
use crate::segment::{segment_path, segments};

/// How many segments that are read are kept open. Those that grew last stay longest.
const BEHIND_MAX: usize = 8;

/// Reads the lines of one slot in the order in which they were written.
#[derive(Debug)]
pub(crate) struct Cursor {
    directory: PathBuf,
    service: String,
    slot: u32,
    joiner: Joiner,
    segment: Option<OpenSegment>,
    /// Older ones, that which grew last at the end.
    behind: Vec<OpenSegment>,
    /// The first segment to look at; older ones are not wanted or were read.
    from: u64,
    last: Option<Last>,
    /// What lies behind this is not read.
    end: Option<End>,
}

/// The record that was read last.
#[derive(Debug, Default)]
struct Last {
    at_us: u64,
    instance: String,
    /// How much of its segment was read.
    segment_bytes: u64,
}

/// What came of looking for the next segment.
enum Moved {
    /// The next one was removed; this says so.
    Behind(LogLine),
    /// There is none that is wanted.
    Nowhere,
    /// Unless it has just been removed, it is open.
    On,
}

/// A place in a slot's segments: so many bytes into one of them.
#[derive(Clone, Copy, Debug)]
struct End {
    sequence: u64,
    offset: u64,
}

impl Cursor {
    /// At the beginning of what is kept of a slot. With `whole`, a line whose beginning was given before its
    /// end was there is given again, whole.
    pub(crate) fn new(directory: PathBuf, service: String, slot: u32, whole: bool) -> Self {
        Self {
            joiner: Joiner::new(service.clone(), slot, whole),
            directory,
            service,
            slot,
            segment: None,
            behind: Vec::new(),
            from: 0,
            last: None,
            end: None,
        }
    }

    /// Moves to before the last `lines` lines, or a little further back.
    pub(crate) fn seek_tail(&mut self, lines: usize) -> io::Result<()> {
        let mut wanted = lines;
        for sequence in segments(&self.directory)?.into_iter().rev() {
            let Some(mut segment) = OpenSegment::open(&self.directory, sequence)? else { break };
            let (start, found) = segment.tail_start(wanted)?;
            wanted = wanted.saturating_sub(found);
            self.from = sequence;
            // What the first record goes on with is in the segment before.
            if wanted == 0 && start > 0 {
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
            let Some(mut segment) = OpenSegment::open(&self.directory, sequence)? else { break };
            self.from = sequence;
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
    pub(crate) fn end_here(&mut self) -> io::Result<()> {
        let mut end = End { sequence: 0, offset: 0 };
        if let Some(&newest) = segments(&self.directory)?.last() {
            end = End { sequence: newest, offset: self.length(newest)? };
        }
        self.end = Some(end);
        Ok(())
    }

    /// Has what is added to segments that are passed over read, too, once it goes on.
    pub(crate) fn watch_skipped(&mut self) -> io::Result<()> {
        for sequence in segments(&self.directory)? {
            if sequence < self.from
                && let Some(mut skipped) = OpenSegment::open(&self.directory, sequence)?
            {
                skipped.seek_end(self.length(sequence)?)?;
                self.keep(skipped);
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

    /// Goes on past [`Cursor::end_here`].
    pub(crate) fn go_on(&mut self) {
        self.end = None;
    }

    /// The next line; `None` when there is no more for now.
    pub(crate) fn next(&mut self) -> io::Result<Option<LogLine>> {
        loop {
            let Some(segment) = &mut self.segment else {
                let grown = self.next_behind()?;
                if grown.is_some() {
                    return Ok(grown);
                }
                match self.move_on()? {
                    Moved::Behind(notice) => return Ok(Some(notice)),
                    Moved::Nowhere => return Ok(self.joiner.unfinished(self.end.is_some())),
                    Moved::On => continue,
                }
            };
            let sequence = segment.sequence();
            if self.end.is_some_and(|end| end.is_reached(sequence, segment.offset())) {
                return Ok(self.joiner.unfinished(true));
            }
            let line = next_line(segment, &mut self.joiner, &mut self.last)?;
            if line.is_some() {
                return Ok(line);
            }
            if segments(&self.directory)?.last().is_none_or(|&newest| newest <= sequence) {
                let grown = self.next_behind()?;
                let unfinished = || self.joiner.unfinished(self.end.is_some());
                return Ok(grown.or_else(unfinished));
            }
            // A writer moves on only after its last record here. So a later segment seen first, and
            // nothing more read after that, means that this one is done, but for other writers.
            let line = next_line(segment, &mut self.joiner, &mut self.last)?;
            if line.is_some() {
                return Ok(line);
            }
            self.from = sequence + 1;
            let read = self.segment.take().expect("it was read");
            self.keep(read);
        }
    }

    /// What was added to segments that are read.
    fn next_behind(&mut self) -> io::Result<Option<LogLine>> {
        if self.end.is_some() {
            return Ok(None);
        }
        for index in (0..self.behind.len()).rev() {
            let line = next_line(&mut self.behind[index], &mut self.joiner, &mut self.last)?;
            if line.is_some() {
                let grown = self.behind.remove(index);
                self.behind.push(grown);
                return Ok(line);
            }
        }
        Ok(None)
    }

    fn keep(&mut self, read: OpenSegment) {
        if self.behind.len() == BEHIND_MAX {
            self.behind.remove(0);
        }
        self.behind.push(read);
    }

    /// Opens the next segment.
    fn move_on(&mut self) -> io::Result<Moved> {
        let next = segments(&self.directory)?.into_iter().find(|&sequence| sequence >= self.from);
        let Some(sequence) = next else { return Ok(Moved::Nowhere) };
        let removed = sequence - std::mem::replace(&mut self.from, sequence);
        if let (Some(last), 1..) = (&self.last, removed) {
            let megabytes = (removed * last.segment_bytes).div_ceil(1 << 20);
            let text = format!(
                "lines are missing here, about {megabytes} MiB: they made room for newer ones before they were \
                 read"
            );
            let notice =
                LogLine::notice(&self.service, self.slot, last.at_us, &last.instance, &text);
            return Ok(Moved::Behind(notice));
        }
        if self.end.is_some_and(|end| end.is_reached(sequence, 0)) {
            return Ok(Moved::Nowhere);
        }
        // One may have been removed since it was listed.
        self.segment = OpenSegment::open(&self.directory, sequence)?;
        Ok(Moved::On)
    }
}

/// Reads on to the end of a line.
fn next_line(
    segment: &mut OpenSegment,
    joiner: &mut Joiner,
    last: &mut Option<Last>,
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

impl End {
    fn is_reached(self, sequence: u64, offset: u64) -> bool {
        (sequence, offset) >= (self.sequence, self.offset)
    }
}
