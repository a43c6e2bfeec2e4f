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

use super::index::{Entry, Leaf, Root};
use super::part::{Missing, Part, What};
use super::rows::Records;

/// Records of streams whose places are remembered.
const MARKS_MAX: usize = 1 << 16;

/// Records that are looked up at a time.
const RUN_MAX: usize = 512;

/// How far somebody has come.
#[derive(Debug)]
pub(super) struct Course {
    stream: NameHash,
    is_from_start: bool,
    next: Revision,
    /// Where those after the next one are, as far as is known.
    run: VecDeque<Position>,
    /// The stream's last record when the reading began.
    end: (Revision, Position),
    /// The keyspace's last record then.
    pub(super) seen: Position,
    /// The last one met on the way back to the next one.
    met: Option<(Revision, Position)>,
}

/// Where some records are.
#[derive(Debug, Default)]
pub(super) struct Marks(BTreeMap<(KeyspaceId, NameHash, Revision), Position>);

impl Course {
    pub(super) fn new(
        stream: &[u8],
        after: Revision,
        end: (Revision, Position),
        seen: Position,
    ) -> Self {
        let (stream, is_from_start) = (NameHash::new(stream), after == Revision::ZERO);
        let (next, run) = (after.next(), VecDeque::new());
        Self { stream, is_from_start, next, run, end, seen, met: None }
    }

    pub(super) fn is_done(&self) -> bool {
        self.next > self.end.0
    }

    /// A record was taken. Answers where the next is, if that is known.
    pub(super) fn pass(&mut self, taken: Revision) -> Position {
        self.next = taken.next();
        self.run.pop_front().unwrap_or_default()
    }

    /// The next record is before this one, the first of the stream in its file. When it is gone, whoever reads from the
    /// beginning gets this one.
    fn go_back(
        &mut self,
        first: &Entry,
        oldest: Position,
    ) -> Result<(Revision, Position), Missing> {
        let mut met = first.one_before();
        if met.1 < oldest {
            if !self.is_from_start {
                return Err(Missing::Gone);
            }
            met = (first.revision, first.position);
            self.next = first.revision;
        }
        self.met = Some(met);
        Ok(met)
    }

    /// The next records are at these places.
    fn enter(&mut self, run: impl IntoIterator<Item = Position>) -> Position {
        self.run = run.into_iter().collect();
        self.run.pop_front().expect("a run has the next record")
    }
}

impl Marks {
    pub(super) fn forget(&mut self, keyspace: KeyspaceId) {
        self.0.retain(|(of, ..), _| *of != keyspace);
    }

    fn add(&mut self, keyspace: KeyspaceId, stream: NameHash, at: (Revision, Position)) {
        if self.0.len() >= MARKS_MAX {
            self.0.clear();
        }
        self.0.insert((keyspace, stream, at.0), at.1);
    }

    /// The nearest known record that is not before the next one.
    fn nearest(&self, keyspace: KeyspaceId, course: &Course) -> (Revision, Position) {
        let [from, to] =
            [course.next, course.end.0].map(|revision| (keyspace, course.stream, revision));
        let mark = self.0.range(from..=to).next().map(|((.., at), position)| (*at, *position));
        let met = course.met.filter(|(revision, _)| *revision >= course.next);
        mark.into_iter().chain(met).min().unwrap_or(course.end)
    }
}

/// What looking for the next record of a stream has come to.
#[derive(Debug)]
pub(super) enum Lead {
    /// It is at this position.
    Found(Position),
    /// This part of an index says more.
    Read(Part),
}

/// The search for the next record of a course.
pub(super) struct Search<'a> {
    pub(super) course: &'a mut Course,
    pub(super) marks: &'a mut Marks,
    pub(super) keyspace: KeyspaceId,
    /// The oldest record when the reading began.
    pub(super) oldest: Position,
}

impl Search<'_> {
    /// Takes from a leaf where the next record is, or else notes which one is before those that it has.
    pub(super) fn on_leaf(self, leaf: &Leaf) -> Result<Option<Position>, Missing> {
        let Self { course, marks, keyspace, oldest } = self;
        let run = leaf.run(course.stream, course.next, course.end.0);
        let (first, last) = run.first().zip(run.last()).ok_or(Missing::Lost)?;
        if first.revision == course.next {
            marks.add(keyspace, course.stream, (last.revision, last.position));
            return Ok(Some(course.enter(run.iter().map(|entry| entry.position))));
        }
        let met = course.go_back(first, oldest)?;
        marks.add(keyspace, course.stream, met);
        Ok(None)
    }

    /// Follows the stream back through what is in memory.
    pub(super) fn find_next(
        self,
        records: &Records,
        roots: &BTreeMap<FileName, Root>,
    ) -> Result<Lead, Missing> {
        let Self { course, marks, keyspace, oldest } = self;
        loop {
            let (revision, position) = marks.nearest(keyspace, course);
            if revision == course.next {
                return Ok(Lead::Found(position));
            }
            let file = records.file_with(keyspace, position)?;
            let Some(contents) = records.contents_of(file) else {
                let Some(root) = roots.get(&file.name()) else {
                    return Ok(Lead::Read(file.root()));
                };
                let (offset, len) = root.leaf(course.stream, course.next).ok_or(Missing::Lost)?;
                return Ok(Lead::Read(Part { file: file.name(), offset, len, what: What::Leaf }));
            };
            let mut entry: &Entry = contents.get(position).ok_or(Missing::Lost)?;
            let mut run = VecDeque::from([(entry.revision, entry.position)]);
            while entry.revision > course.next
                && let Some(before) = contents.get(entry.before)
            {
                entry = before;
                run.push_front((entry.revision, entry.position));
                run.truncate(RUN_MAX);
            }
            if entry.revision == course.next {
                let last = *run.back().expect("it has the next record");
                marks.add(keyspace, course.stream, last);
                return Ok(Lead::Found(
                    course.enter(run.into_iter().map(|(_, position)| position)),
                ));
            }
            let met = course.go_back(entry, oldest)?;
            marks.add(keyspace, course.stream, met);
        }
    }
}
