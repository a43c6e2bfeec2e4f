//! Reading a stream onwards.
//!
//! Records know the one before them in their stream, and the stream its last. So a record with a revision is looked
//! for from the stream's end back: the [index](super::index) of a file says which of the stream's records it has, and
//! what is before the first of these. Each file so takes one look, however many records it has. The way is remembered,
//! so that the next page does not begin at the end again.

use alloc::collections::{BTreeMap, VecDeque};

use synod_base::{KeyspaceId, Position, Revision};
use synod_keyspace::NameHash;
use synod_wal::FileName;

use super::index::{IndexLeaf, IndexRoot, RecordIndexEntry};
use super::part::{FilePart, FilePartKind, RecordReadError};
use super::store::RecordStore;

/// Records of streams whose places are remembered.
const HINTS_MAX: usize = 1 << 16;

/// Records that are looked up at a time.
const RUN_MAX: usize = 512;

/// How far somebody has come.
#[derive(Debug)]
pub(super) struct ForwardCursor {
    stream: NameHash,
    is_from_start: bool,
    next: Revision,
    /// Where those after the next one are, as far as is known.
    upcoming: VecDeque<Position>,
    /// The stream's last record when the reading began.
    end: (Revision, Position),
    /// The keyspace's last record then.
    pub(super) keyspace_end: Position,
    /// The last one met on the way back to the next one.
    visited: Option<(Revision, Position)>,
}

/// Where some records are.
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
        let (next, run) = (after.next(), VecDeque::new());
        Self { stream, is_from_start, next, upcoming: run, end, keyspace_end, visited: None }
    }

    pub(super) fn is_done(&self) -> bool {
        self.next > self.end.0
    }

    /// A record was taken. Answers where the next is, if that is known.
    pub(super) fn advance(&mut self, revision: Revision) -> Position {
        self.next = revision.next();
        self.upcoming.pop_front().unwrap_or_default()
    }

    /// The next record is before this one, the first of the stream in its file. When it is gone, whoever reads from the
    /// beginning gets this one.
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

    /// The next records are at these places.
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

    /// The nearest known record that is not before the next one.
    fn nearest(&self, keyspace: KeyspaceId, cursor: &ForwardCursor) -> (Revision, Position) {
        let [from, to] =
            [cursor.next, cursor.end.0].map(|revision| (keyspace, cursor.stream, revision));
        let hint =
            self.0.range(from..=to).next().map(|((.., revision), position)| (*revision, *position));
        let visited = cursor.visited.filter(|(revision, _)| *revision >= cursor.next);
        hint.into_iter().chain(visited).min().unwrap_or(cursor.end)
    }
}

/// What looking for the next record of a stream has come to.
#[derive(Debug)]
pub(super) enum SearchStep {
    /// It is at this position.
    Found(Position),
    /// This part of an index says more.
    Read(FilePart),
}

/// The search for the next record of a course.
pub(super) struct StreamSearch<'a> {
    pub(super) cursor: &'a mut ForwardCursor,
    pub(super) hints: &'a mut PositionHints,
    pub(super) keyspace: KeyspaceId,
    /// The oldest record when the reading began.
    pub(super) oldest: Position,
}

impl StreamSearch<'_> {
    /// Takes from a leaf where the next record is, or else notes which one is before those that it has.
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

    /// Follows the stream back through what is in memory.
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
                let last = *run.back().expect("it has the next record");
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
