//! Forward reads of one stream.
//!
//! A stream points to its last record, and each record to its predecessor, so the search for a
//! revision goes backward from the end. A file's [index](super::index) lists the stream's records
//! in that file and the predecessor of the first, so each file takes one lookup. Positions found on
//! the way are cached, so the next page need not start from the end again.

use alloc::collections::{BTreeMap, VecDeque};

use synod_base::{KeyspaceId, Position, Revision};
use synod_keyspace::NameHash;
use synod_wal::FileName;

use super::index::{IndexLeaf, IndexRoot, RecordIndexEntry};
use super::part::{FilePart, FilePartKind, RecordReadError};
use super::store::RecordStore;

/// Maximum number of cached positions.
const HINTS_MAX: usize = 1 << 16;

/// Maximum number of positions resolved per lookup.
const RUN_MAX: usize = 512;

/// The progress of a forward read of a stream.
#[derive(Debug)]
pub(super) struct ForwardCursor {
    stream: NameHash,
    is_from_start: bool,
    next: Revision,
    /// The known positions of the records after `next`.
    upcoming: VecDeque<Position>,
    /// The stream's last record when the read started.
    end: (Revision, Position),
    /// The keyspace's last position when the read started.
    pub(super) keyspace_end: Position,
    /// The last record visited in the backward search for `next`.
    visited: Option<(Revision, Position)>,
}

/// Caches the positions of some stream revisions.
#[derive(Debug, Default)]
pub(super) struct PositionHints(BTreeMap<(KeyspaceId, NameHash, Revision), Position>);

impl ForwardCursor {
    pub(super) fn new(
        stream: &[u8],
        after: Revision,
        end: (Revision, Position),
        keyspace_end: Position,
    ) -> Self {
        let (stream, is_from_start) = (NameHash::new(stream), after == Revision::ZERO);
        let (next, upcoming) = (after.next(), VecDeque::new());
        Self { stream, is_from_start, next, upcoming, end, keyspace_end, visited: None }
    }

    pub(super) fn is_done(&self) -> bool {
        self.next > self.end.0
    }

    /// Advances past `revision`. Returns the next record's position, or zero if unknown.
    pub(super) fn advance(&mut self, revision: Revision) -> Position {
        self.next = revision.next();
        self.upcoming.pop_front().unwrap_or_default()
    }

    /// Steps to the predecessor of `first`, the stream's first record in its file. If the
    /// predecessor was dropped, a read from the start begins at `first`, and any other read fails.
    fn step_back(
        &mut self,
        first: &RecordIndexEntry,
        oldest: Position,
    ) -> Result<(Revision, Position), RecordReadError> {
        let mut visited = first.predecessor();
        if visited.1 < oldest {
            if !self.is_from_start {
                return Err(RecordReadError::Dropped);
            }
            visited = (first.revision, first.position);
            self.next = first.revision;
        }
        self.visited = Some(visited);
        Ok(visited)
    }

    /// Queues the positions of the next records, and returns the first.
    fn start_run(&mut self, run: impl IntoIterator<Item = Position>) -> Position {
        self.upcoming = run.into_iter().collect();
        self.upcoming.pop_front().expect("a run has the next record")
    }
}

impl PositionHints {
    pub(super) fn invalidate(&mut self, keyspace: KeyspaceId) {
        self.0.retain(|(hint_keyspace, ..), _| *hint_keyspace != keyspace);
    }

    fn add(&mut self, keyspace: KeyspaceId, stream: NameHash, record: (Revision, Position)) {
        if self.0.len() >= HINTS_MAX {
            self.0.clear();
        }
        self.0.insert((keyspace, stream, record.0), record.1);
    }

    /// Returns the nearest known record at or after the cursor's next revision.
    fn nearest(&self, keyspace: KeyspaceId, cursor: &ForwardCursor) -> (Revision, Position) {
        let [from, to] =
            [cursor.next, cursor.end.0].map(|revision| (keyspace, cursor.stream, revision));
        let hint =
            self.0.range(from..=to).next().map(|((.., revision), position)| (*revision, *position));
        let visited = cursor.visited.filter(|(revision, _)| *revision >= cursor.next);
        hint.into_iter().chain(visited).min().unwrap_or(cursor.end)
    }
}

/// The result of one step of a [`StreamSearch`].
#[derive(Debug)]
pub(super) enum SearchStep {
    /// The record is at this position.
    Found(Position),
    /// This part of an index must be read first.
    Read(FilePart),
}

/// The search for a cursor's next record.
pub(super) struct StreamSearch<'a> {
    pub(super) cursor: &'a mut ForwardCursor,
    pub(super) hints: &'a mut PositionHints,
    pub(super) keyspace: KeyspaceId,
    /// The oldest retained position when the read started.
    pub(super) oldest: Position,
}

impl StreamSearch<'_> {
    /// Returns the next record's position if `leaf` has it. Otherwise steps back to the record
    /// before the leaf's.
    pub(super) fn on_leaf(self, leaf: &IndexLeaf) -> Result<Option<Position>, RecordReadError> {
        let Self { cursor, hints, keyspace, oldest } = self;
        let run = leaf.range(cursor.stream, cursor.next, cursor.end.0);
        let (first, last) = run.first().zip(run.last()).ok_or(RecordReadError::Unreadable)?;
        if first.revision == cursor.next {
            hints.add(keyspace, cursor.stream, (last.revision, last.position));
            return Ok(Some(cursor.start_run(run.iter().map(|entry| entry.position))));
        }
        let visited = cursor.step_back(first, oldest)?;
        hints.add(keyspace, cursor.stream, visited);
        Ok(None)
    }

    /// Follows the stream backward through the indexes in memory.
    pub(super) fn find_next(
        self,
        records: &RecordStore,
        roots: &BTreeMap<FileName, IndexRoot>,
    ) -> Result<SearchStep, RecordReadError> {
        let Self { cursor, hints, keyspace, oldest } = self;
        loop {
            let (revision, position) = hints.nearest(keyspace, cursor);
            if revision == cursor.next {
                return Ok(SearchStep::Found(position));
            }
            let file = records.file_containing(keyspace, position)?;
            let Some(index) = records.memory_index(file) else {
                let Some(root) = roots.get(&file.name()) else {
                    return Ok(SearchStep::Read(file.root()));
                };
                let (offset, len) =
                    root.leaf(cursor.stream, cursor.next).ok_or(RecordReadError::Unreadable)?;
                return Ok(SearchStep::Read(FilePart {
                    file: file.name(),
                    offset,
                    len,
                    kind: FilePartKind::Leaf,
                }));
            };
            let mut entry: &RecordIndexEntry =
                index.get(position).ok_or(RecordReadError::Unreadable)?;
            let mut run = VecDeque::from([(entry.revision, entry.position)]);
            while entry.revision > cursor.next
                && let Some(prev) = index.get(entry.prev_position)
            {
                entry = prev;
                run.push_front((entry.revision, entry.position));
                run.truncate(RUN_MAX);
            }
            if entry.revision == cursor.next {
                let last = *run.back().expect("the run is not empty");
                hints.add(keyspace, cursor.stream, last);
                return Ok(SearchStep::Found(
                    cursor.start_run(run.into_iter().map(|(_, position)| position)),
                ));
            }
            let visited = cursor.step_back(entry, oldest)?;
            hints.add(keyspace, cursor.stream, visited);
        }
    }
}
