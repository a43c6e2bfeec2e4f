//! All rows of one signal: the newest in memory, the others in blocks on disk.

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;

use crate::block::Block;
use crate::rows::RowBuffer;

/// Messages that may wait for the disk. When half of that does, only errors, warnings and slow spans are taken.
const QUEUED_BYTES_MAX: usize = 24 << 20;

/// What a row costs beside its message.
const ROW_BYTES: usize = 40;

/// The severity from which on rows are kept longest.
const WARN: u8 = 13;

/// A span is slow that takes so long.
const SLOW_US: u64 = 1_000_000;

#[derive(Default)]
pub(crate) struct SignalTable {
    state: Mutex<TableState>,
    /// Rows that were dropped for want of room.
    pub(crate) dropped: AtomicU64,
}

#[derive(Default)]
struct TableState {
    /// Gets what comes.
    open: RowBuffer,
    /// Full ones that are to be written, the oldest first.
    sealed: VecDeque<Arc<RowBuffer>>,
    queued_bytes: usize,
    /// As they were written.
    blocks: Vec<Arc<Block>>,
}

/// Rows wherever they are.
#[derive(Clone)]
pub(crate) enum RowSource {
    Disk(Arc<Block>),
    Memory(Arc<RowBuffer>),
}

/// What adding rows has led to.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AddResult {
    pub(crate) dropped: u64,
    /// Whether a block is to be written.
    pub(crate) is_full: bool,
}

impl SignalTable {
    /// Adds rows, or drops them when too much waits for the disk.
    pub(crate) fn add(&self, rows: &RowBuffer) -> AddResult {
        let mut state = self.state.lock();
        let mut added = AddResult::default();
        let mut row = 0;
        while row < rows.len() {
            if state.queued_bytes >= QUEUED_BYTES_MAX / 2 {
                // Rare enough to look at each row by itself.
                let columns = &rows.columns;
                let key = &columns.keys[usize::from(columns.key[row])];
                let is_important = key.level >= WARN || columns.duration_us[row] >= SLOW_US;
                if !is_important || state.queued_bytes >= QUEUED_BYTES_MAX {
                    added.dropped += 1;
                    row += 1;
                    continue;
                }
                state.open.extend_from(rows, row..row + 1);
                row += 1;
            } else {
                row = state.open.extend_from(rows, row..rows.len());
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
    pub(crate) fn next_sealed(&self) -> Option<Arc<RowBuffer>> {
        self.state.lock().sealed.front().cloned()
    }

    /// The oldest full rows are on disk now. Without a block they are lost, unless they were sealed early: then
    /// they are open again.
    pub(crate) fn finish_write(&self, block: Option<Block>) {
        let mut state = self.state.lock();
        let rows = state.sealed.pop_front().expect("the writer alone takes them away");
        state.queued_bytes -= bytes(&rows);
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
    pub(crate) fn open_rows(&self, from: usize) -> Option<RowBuffer> {
        let state = self.state.lock();
        if !state.sealed.is_empty() {
            return None;
        }
        let mut rows = RowBuffer::default();
        rows.extend_from(&state.open, from..state.open.len().max(from));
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
    pub(crate) fn prepend_blocks(&self, blocks: Vec<Arc<Block>>) {
        self.state.lock().blocks.splice(0..0, blocks);
    }

    /// Forgets the oldest blocks.
    pub(crate) fn remove_oldest_blocks(&self, count: usize) {
        self.state.lock().blocks.drain(..count);
    }

    /// All rows, those with the newest first.
    pub(crate) fn sources(&self) -> Vec<RowSource> {
        let state = self.state.lock();
        let mut sources: Vec<_> = state.blocks.iter().cloned().map(RowSource::Disk).collect();
        sources.extend(state.sealed.iter().cloned().map(RowSource::Memory));
        if state.open.len() > 0 {
            sources.push(RowSource::Memory(Arc::new(state.open.clone())));
        }
        drop(state);
        sources.sort_by_cached_key(|source| std::cmp::Reverse(source.at_us_max()));
        sources
    }

    /// The time of the oldest row.
    pub(crate) fn oldest_us(&self) -> Option<u64> {
        let state = self.state.lock();
        let on_disk = state.blocks.iter().map(|block| block.header.at_us_min);
        let in_memory = state.sealed.iter().map(|rows| &**rows).chain([&state.open]);
        on_disk.chain(in_memory.flat_map(|rows| rows.columns.at_us.iter().copied())).min()
    }
}

impl TableState {
    fn seal(&mut self) {
        let rows = mem::take(&mut self.open);
        self.queued_bytes += bytes(&rows);
        self.sealed.push_back(Arc::new(rows));
    }
}

impl RowSource {
    pub(crate) fn at_us_max(&self) -> u64 {
        match self {
            Self::Disk(block) => block.header.at_us_max,
            Self::Memory(rows) => rows.columns.at_us.iter().copied().max().unwrap_or(0),
        }
    }
}

fn bytes(rows: &RowBuffer) -> usize {
    rows.bodies.len() + ROW_BYTES * rows.len()
}
