//! All rows of one signal: the newest in memory, the others in blocks on disk.

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;

use crate::block::Block;
use crate::rows::Rows;

/// Messages that may wait for the disk. When half of that does, only errors, warnings and slow spans are taken.
const WAITING_BYTES_MAX: usize = 24 << 20;

/// What a row costs beside its message.
const ROW_BYTES: usize = 40;

/// The severity from which on rows are kept longest.
const WARN: u8 = 13;

/// A span is slow that takes so long.
const SLOW_US: u64 = 1_000_000;

#[derive(Default)]
pub(crate) struct Table {
    state: Mutex<State>,
    /// Rows that were dropped for want of room.
    pub(crate) dropped: AtomicU64,
}

#[derive(Default)]
struct State {
    /// Gets what comes.
    open: Rows,
    /// Full ones that are to be written, the oldest first.
    full: VecDeque<Arc<Rows>>,
    waiting_bytes: usize,
    /// As they were written.
    blocks: Vec<Arc<Block>>,
}

/// Rows wherever they are.
#[derive(Clone)]
pub(crate) enum Source {
    Disk(Arc<Block>),
    Memory(Arc<Rows>),
}

/// What adding rows has led to.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Added {
    pub(crate) dropped: u64,
    /// Whether a block is to be written.
    pub(crate) is_full: bool,
}

impl Table {
    /// Adds rows, or drops them when too much waits for the disk.
    pub(crate) fn add(&self, rows: &Rows) -> Added {
        let mut state = self.state.lock();
        let mut added = Added::default();
        let mut row = 0;
        while row < rows.len() {
            if state.waiting_bytes >= WAITING_BYTES_MAX / 2 {
                // Rare enough to look at each row by itself.
                let columns = &rows.columns;
                let key = &columns.keys[usize::from(columns.key[row])];
                let is_wanted = key.level >= WARN || columns.duration_us[row] >= SLOW_US;
                if !is_wanted || state.waiting_bytes >= WAITING_BYTES_MAX {
                    added.dropped += 1;
                    row += 1;
                    continue;
                }
                state.open.take(rows, row..row + 1);
                row += 1;
            } else {
                row = state.open.take(rows, row..rows.len());
            }
            if state.open.is_full() {
                state.seal();
                added.is_full = true;
            }
        }
        self.dropped.fetch_add(added.dropped, Relaxed);
        added
    }

    /// The oldest rows that are to be written as a block.
    pub(crate) fn next_full(&self) -> Option<Arc<Rows>> {
        self.state.lock().full.front().cloned()
    }

    /// The oldest full rows are on disk now. Without a block they are lost, unless they were sealed early: then
    /// they are open again.
    pub(crate) fn written(&self, block: Option<Block>) {
        let mut state = self.state.lock();
        let rows = state.full.pop_front().expect("the writer alone takes them away");
        state.waiting_bytes -= bytes(&rows);
        match block {
            Some(block) => state.blocks.push(Arc::new(block)),
            None if rows.is_full() => {
                self.dropped.fetch_add(rows.len() as u64, Relaxed);
            }
            None => {
                drop(state);
                self.add(&rows);
            }
        }
    }

    /// The rows of the open block from one on, unless older ones are to be written first.
    pub(crate) fn open_rows(&self, from: usize) -> Option<Rows> {
        let state = self.state.lock();
        if !state.full.is_empty() {
            return None;
        }
        let mut rows = Rows::default();
        rows.take(&state.open, from..state.open.len().max(from));
        Some(rows)
    }

    /// Lets the open block be written as it is.
    pub(crate) fn seal(&self) {
        let mut state = self.state.lock();
        if state.open.len() > 0 {
            state.seal();
        }
    }

    /// Adds blocks that were there before all others.
    pub(crate) fn found(&self, blocks: Vec<Arc<Block>>) {
        self.state.lock().blocks.splice(0..0, blocks);
    }

    /// Forgets the oldest blocks.
    pub(crate) fn forget(&self, count: usize) {
        self.state.lock().blocks.drain(..count);
    }

    /// All rows, those with the newest first.
    pub(crate) fn sources(&self) -> Vec<Source> {
        let state = self.state.lock();
        let mut sources: Vec<_> = state.blocks.iter().cloned().map(Source::Disk).collect();
        sources.extend(state.full.iter().cloned().map(Source::Memory));
        if state.open.len() > 0 {
            sources.push(Source::Memory(Arc::new(state.open.clone())));
        }
        drop(state);
        sources.sort_by_cached_key(|source| std::cmp::Reverse(source.at_us_max()));
        sources
    }

    /// The time of the oldest row.
    pub(crate) fn oldest_us(&self) -> Option<u64> {
        let state = self.state.lock();
        let on_disk = state.blocks.iter().map(|block| block.head.at_us_min);
        let in_memory = state.full.iter().map(|rows| &**rows).chain([&state.open]);
        on_disk.chain(in_memory.flat_map(|rows| rows.columns.at_us.iter().copied())).min()
    }
}

impl State {
    fn seal(&mut self) {
        let rows = mem::take(&mut self.open);
        self.waiting_bytes += bytes(&rows);
        self.full.push_back(Arc::new(rows));
    }
}

impl Source {
    pub(crate) fn at_us_max(&self) -> u64 {
        match self {
            Self::Disk(block) => block.head.at_us_max,
            Self::Memory(rows) => rows.columns.at_us.iter().copied().max().unwrap_or(0),
        }
    }
}

fn bytes(rows: &Rows) -> usize {
    rows.bodies.len() + ROW_BYTES * rows.len()
}
