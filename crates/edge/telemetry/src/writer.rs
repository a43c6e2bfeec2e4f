//! The thread that writes: full blocks as they come, and every half second what the open ones have got.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use synod_sys::clock::now_us;

use crate::block::Block;
use crate::files::{Bounds, Files, Found};
use crate::rows::Rows;
use crate::table::Table;

/// How long what came is in memory only. A killed process loses no more than that and the time to write it.
const SAVE_AFTER: Duration = Duration::from_millis(500);

/// How often old slices are looked for while nothing comes.
const RETIRE_AFTER: Duration = Duration::from_secs(60);

/// An open block is written after that time, full or not.
const OPEN_MAX: Duration = Duration::from_secs(60 * 60);

/// What the writer and the others tell each other.
#[derive(Default)]
pub(crate) struct Pace {
    state: Mutex<State>,
    writer: Condvar,
    others: Condvar,
}

#[derive(Default)]
struct State {
    has_rows: bool,
    has_full: bool,
    is_ending: bool,
    has_loaded: bool,
    has_ended: bool,
    /// How often somebody asked for all to be written, and how many of these were answered.
    asked: u64,
    answered: u64,
}

impl Pace {
    /// Something came.
    pub(crate) fn has_rows(&self, has_full: bool) {
        let mut state = self.state.lock();
        let is_news = !state.has_rows || has_full && !state.has_full;
        state.has_rows = true;
        state.has_full |= has_full;
        if is_news {
            self.writer.notify_one();
        }
    }

    /// Waits until it is known what there was at the start.
    pub(crate) fn loaded(&self) {
        let mut state = self.state.lock();
        self.others.wait_while(&mut state, |state| !state.has_loaded && !state.has_ended);
    }

    /// Waits until all that has come is written.
    pub(crate) fn flush(&self) {
        let mut state = self.state.lock();
        state.asked += 1;
        let mine = state.asked;
        self.writer.notify_one();
        self.others.wait_while(&mut state, |state| state.answered < mine && !state.has_ended);
    }

    pub(crate) fn end(&self) {
        self.state.lock().is_ending = true;
        self.writer.notify_one();
    }

    /// Waits for something to do.
    fn next(&self, saved: Instant) -> Work {
        let mut state = self.state.lock();
        loop {
            let is_urgent = state.has_full || state.is_ending || state.asked > state.answered;
            let until = saved + if state.has_rows { SAVE_AFTER } else { RETIRE_AFTER };
            if is_urgent || self.writer.wait_until(&mut state, until).timed_out() {
                let is_time = Instant::now() >= saved + SAVE_AFTER;
                let work = Work {
                    saves: state.is_ending || state.asked > state.answered || is_time,
                    is_last: state.is_ending,
                    answers: state.asked,
                };
                state.has_full = false;
                state.has_rows &= !work.saves;
                return work;
            }
        }
    }

    fn tell(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state.lock());
        self.others.notify_all();
    }
}

#[derive(Clone, Copy)]
struct Work {
    saves: bool,
    is_last: bool,
    answers: u64,
}

/// A signal with its files.
pub(crate) struct Part {
    pub(crate) table: Arc<Table>,
    pub(crate) directory: PathBuf,
    pub(crate) bounds: Bounds,
    /// Told to whoever asks.
    pub(crate) bytes: Arc<AtomicU64>,
}

/// Writes until it is to end.
pub(crate) fn run(parts: &[Part], pace: &Pace) {
    /// Nobody waits for a writer that is gone.
    struct Ended<'a>(&'a Pace);
    impl Drop for Ended<'_> {
        fn drop(&mut self) {
            self.0.tell(|state| state.has_ended = true);
        }
    }
    let _ended = Ended(pace);
    let mut writers: Vec<_> = parts.iter().filter_map(Writer::load).collect();
    pace.tell(|state| state.has_loaded = true);
    let mut saved = Instant::now();
    loop {
        let work = pace.next(saved);
        for writer in &mut writers {
            writer.write(work.saves);
        }
        if work.saves {
            saved = Instant::now();
        }
        pace.tell(|state| state.answered = work.answers);
        if work.is_last {
            return;
        }
    }
}

struct Writer<'a> {
    part: &'a Part,
    files: Files,
    /// How many rows of the open block are saved, and since when there are any.
    saved: usize,
    opened: Instant,
    warned: Option<Instant>,
}

impl<'a> Writer<'a> {
    fn load(part: &'a Part) -> Option<Self> {
        let Part { table, directory, bounds, .. } = part;
        let Found { files, blocks, rows } = match Files::load(directory, *bounds) {
            Ok(found) => found,
            Err(error) => {
                tracing::error!(directory = %directory.display(), %error, "telemetry is not kept");
                return None;
            }
        };
        let mut writer = Self { part, files, saved: 0, opened: Instant::now(), warned: None };
        let mut blocks = blocks;
        for rows in rows {
            match writer.files.write(&rows, now_us()) {
                Ok(block) => blocks.push(Arc::new(block)),
                Err(error) => {
                    writer.warn(&error);
                    // They are saved again below, in the room that they had.
                    table.add(&rows);
                }
            }
        }
        table.found(blocks);
        if let Err(error) = writer.files.empty_open() {
            writer.warn(&error);
        }
        writer.save();
        part.bytes.store(writer.files.bytes(), Relaxed);
        Some(writer)
    }

    fn write(&mut self, saves: bool) {
        let part = self.part;
        let table = &part.table;
        if saves && self.opened.elapsed() >= OPEN_MAX {
            table.seal();
        }
        loop {
            while let Some(rows) = table.next_full() {
                let written = self.write_block(&rows);
                if let Err(error) = &written {
                    self.warn(error);
                    // What was saved of it would be taken for a part of the next one.
                    let _ = self.files.empty_open();
                }
                table.written(written.ok());
                self.saved = 0;
                self.opened = Instant::now();
            }
            if !saves || self.save() {
                break;
            }
        }
        if saves {
            let retired = self.files.retire(now_us());
            table.forget(retired);
        }
        part.bytes.store(self.files.bytes(), Relaxed);
    }

    /// A block that is not full has its room in `open` already, so only a full one must leave the disk to others.
    fn write_block(&mut self, rows: &Rows) -> io::Result<Block> {
        if rows.is_full() && !self.files.has_room(rows.bodies.len() as u64) {
            let reason = "the rest of the disk is left to others";
            return Err(io::Error::new(io::ErrorKind::StorageFull, reason));
        }
        self.files.write(rows, now_us())
    }

    /// Saves what the open block has got, unless there are full ones again: those come first.
    fn save(&mut self) -> bool {
        let Some(rows) = self.part.table.open_rows(self.saved) else { return false };
        if rows.len() == 0 {
            return true;
        }
        if self.saved == 0 {
            self.opened = Instant::now();
        }
        match self.files.save(&rows, now_us()) {
            Ok(()) => self.saved += rows.len(),
            Err(error) => self.warn(&error),
        }
        true
    }

    fn warn(&mut self, error: &io::Error) {
        if self.warned.is_none_or(|warned| warned.elapsed() >= RETIRE_AFTER) {
            self.warned = Some(Instant::now());
            let directory = self.part.directory.display();
            tracing::warn!(%directory, %error, "telemetry is lost: it cannot be written");
        }
    }
}
