//! Reading records back: the newest from memory, others from their files, a part at a time.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;

use synod_base::{Bytes, Decode, KeyspaceId, Position, Revision, Ticket, decode_all, mark};
use synod_keyspace::{
    Error as Refusal, Keyspaces, RecordSelector, StoredRecord, StoredRecordHeader,
};
use synod_wal::{FileName, FrameKind, FrameStream};

use super::course::{Course, Lead, Marks, Search};
use super::index::{Leaf, Root};
use super::part::{Missing, Part, What};
use super::rows::Records;
use crate::doubts::Doubts;
use crate::frame::claimed_len;
use crate::outbox::Outbox;
use crate::output::{Answer, Error};
use crate::request::Token;

/// Bytes read from a file at a time.
const PART: u64 = 256 << 10;

/// The most bytes of one answer.
const PAGE_MAX: usize = 1 << 20;

/// Bytes of roots that are remembered. A full file with records of 1 KB has 20 KB of them.
const ROOTS_BYTES_MAX: usize = 8 << 20;

/// Somebody who reads, and what was found.
#[derive(Debug)]
struct Page {
    token: Token,
    keyspace: KeyspaceId,
    way: Way,
    /// The next record wanted; zero for none, or for one of a stream that has yet to be found.
    wanted: Position,
    /// The oldest record when the reading began; zero when all were there.
    oldest: Position,
    /// That of the stream that was named.
    revision: Revision,
    found: Vec<Arc<StoredRecord>>,
    /// Bytes that may still be added.
    room: usize,
}

/// In which order somebody reads.
#[derive(Debug)]
enum Way {
    /// Back along a stream.
    Back,
    /// On along the keyspace.
    On,
    /// On along a stream.
    Stream(Course),
}

/// Those who wait for the disk, and what is remembered of the files.
#[derive(Debug, Default)]
pub(crate) struct Pages {
    waiting: BTreeMap<Ticket, (Page, Part)>,
    roots: BTreeMap<FileName, Root>,
    roots_bytes: usize,
    marks: Marks,
}

impl Pages {
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Those who wait, given up.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = Token> + use<> {
        mem::take(&mut self.waiting).into_values().map(|(page, _)| page.token)
    }

    /// Some of the records of a keyspace are gone.
    pub(crate) fn forget(&mut self, keyspace: KeyspaceId) {
        self.marks.forget(keyspace);
    }

    fn on_leaf(&mut self, page: &mut Page, leaf: &Leaf) -> Result<(), Missing> {
        if let Some(position) = page.search(&mut self.marks)?.on_leaf(leaf)? {
            page.wanted = position;
        }
        Ok(())
    }

    fn remember(&mut self, file: FileName, root: Root) {
        if self.roots_bytes > ROOTS_BYTES_MAX {
            self.roots.clear();
            self.roots_bytes = 0;
        }
        self.roots_bytes += root.size();
        self.roots.insert(file, root);
    }
}

impl Page {
    /// Takes the wanted record, and wants the next.
    fn take(&mut self, record: Arc<StoredRecord>) {
        let len = record.stream.len() + record.record.body.len();
        self.room = self.room.saturating_sub(len.max(1));
        self.wanted = match &mut self.way {
            // What was before is gone.
            Way::Back if record.prev_position < self.oldest => Position::ZERO,
            Way::Back => record.prev_position,
            Way::On => record.position.next(),
            Way::Stream(course) => course.pass(record.revision),
        };
        self.found.push(record);
    }

    /// Whether nothing more is to come, of records up to `last`.
    fn is_done(&self, last: Position) -> bool {
        match &self.way {
            Way::Back => self.wanted == Position::ZERO,
            Way::On => self.wanted > last,
            Way::Stream(course) => course.is_done(),
        }
    }

    fn search<'a>(&'a mut self, marks: &'a mut Marks) -> Result<Search<'a>, Missing> {
        let Way::Stream(course) = &mut self.way else { return Err(Missing::Lost) };
        Ok(Search { course, marks, keyspace: self.keyspace, oldest: self.oldest })
    }

    fn answer(self) -> Answer {
        let next = match &self.way {
            Way::Back => self.wanted,
            Way::On => Position::new(self.wanted.get() - 1),
            Way::Stream(course) if course.is_done() => course.seen,
            Way::Stream(_) => self.found.last().map(|record| record.position).unwrap_or_default(),
        };
        Answer::Records { records: self.found, next, revision: self.revision }
    }
}

/// Reads pages of records for clients.
pub(crate) struct PageReader<'a, M> {
    pub(crate) pages: &'a mut Pages,
    pub(crate) keyspaces: &'a Keyspaces,
    pub(crate) records: &'a Records,
    /// Is told of each file in which a record could not be read.
    pub(crate) doubts: &'a mut Doubts,
    pub(crate) out: &'a mut Outbox<M>,
}

impl<M> PageReader<'_, M> {
    pub(crate) fn on_read_records(
        &mut self,
        token: Token,
        keyspace: KeyspaceId,
        pick: &RecordSelector,
        bytes_max: usize,
    ) {
        match self.page(token, keyspace, pick, bytes_max.clamp(1, PAGE_MAX)) {
            Ok(page) => self.read_on_records(page),
            Err(error) => self.out.reply(token, Err(Error::Refused(error))),
        }
    }

    /// Where somebody begins to read, and how it goes on.
    fn page(
        &self,
        token: Token,
        keyspace: KeyspaceId,
        pick: &RecordSelector,
        room: usize,
    ) -> Result<Page, Refusal> {
        let newest = self.keyspaces.position(keyspace)?;
        let oldest = self.keyspaces.oldest_record(keyspace)?;
        let mut revision = Revision::ZERO;
        let (way, wanted) = match pick {
            // Whoever begins at the beginning gets what is there.
            RecordSelector::After(Position::ZERO) => (Way::On, oldest.max(Position::new(1))),
            RecordSelector::After(after) if after.next() < oldest => {
                return Err(Refusal::RecordsDropped { oldest });
            }
            RecordSelector::After(after) => (Way::On, after.next()),
            RecordSelector::BackwardFrom(from) if *from > Position::ZERO && *from < oldest => {
                return Err(Refusal::RecordsDropped { oldest });
            }
            RecordSelector::BackwardFrom(from) if *from > newest => {
                return Err(Refusal::FuturePosition { requested: *from, newest });
            }
            RecordSelector::BackwardFrom(from) => {
                let is_there = self.records.next_from(keyspace, *from) == Some(*from);
                (Way::Back, if is_there { *from } else { Position::ZERO })
            }
            RecordSelector::Last(stream) => {
                let last;
                (revision, last) = self.keyspaces.stream(keyspace, stream)?;
                (Way::Back, last)
            }
            RecordSelector::Stream { stream, after } => {
                let end = self.keyspaces.stream(keyspace, stream)?;
                revision = end.0;
                let after = match end.1 {
                    // None of its records is kept.
                    Position::ZERO if *after == Revision::ZERO => revision,
                    Position::ZERO if *after < revision => {
                        return Err(Refusal::RecordsDropped { oldest });
                    }
                    _ => *after,
                };
                (Way::Stream(Course::new(stream, after, end, newest)), Position::ZERO)
            }
        };
        Ok(Page { token, keyspace, way, wanted, oldest, revision, found: Vec::new(), room })
    }

    fn read_on_records(&mut self, mut page: Page) {
        let last = match self.keyspaces.position(page.keyspace) {
            Ok(last) => last,
            Err(error) => return self.out.reply(page.token, Err(Error::Refused(error))),
        };
        while page.room > 0 && !page.is_done(last) {
            if let Way::Stream(_) = page.way
                && page.wanted == Position::ZERO
            {
                let search = page.search(&mut self.pages.marks);
                match search.and_then(|search| search.find_next(self.records, &self.pages.roots)) {
                    Ok(Lead::Found(position)) => page.wanted = position,
                    Ok(Lead::Read(part)) => return self.read_part(page, part),
                    Err(missing) => return self.miss(&page, &missing),
                }
            }
            match self.records.recent(page.keyspace, page.wanted) {
                Some(record) => page.take(Arc::clone(record)),
                // Whoever reads on has enough for now.
                None if matches!(page.way, Way::On) && !page.found.is_empty() => break,
                None => {
                    if let Way::On = page.way {
                        // Positions may have been left out.
                        let next = self.records.next_from(page.keyspace, page.wanted);
                        let next = next.unwrap_or(last.next());
                        if next != mem::replace(&mut page.wanted, next) {
                            continue;
                        }
                    }
                    return match self.part_with(&page) {
                        Ok(part) => self.read_part(page, part),
                        Err(missing) => self.miss(&page, &missing),
                    };
                }
            }
        }
        self.out.reply(page.token, Ok(page.answer()));
    }

    /// Where the wanted record is on disk, or what says so.
    fn part_with(&self, page: &Page) -> Result<Part, Missing> {
        let file = self.records.file_with(page.keyspace, page.wanted)?;
        let (offset, end) = match self.records.contents_of(file) {
            Some(contents) => contents.place(file.first, page.wanted),
            None => match self.pages.roots.get(&file.name()) {
                Some(root) => root.place(file.first, page.wanted),
                None => return Ok(file.root()),
            },
        };
        // What follows in the keyspace is wanted as well, or else only its neighbours come along.
        let end = end.filter(|_| !matches!(page.way, Way::On));
        let len = end.map_or(PART, |end| end.saturating_sub(offset));
        Ok(Part { file: file.name(), offset, len, what: What::Records })
    }

    fn read_part(&mut self, page: Page, part: Part) {
        let left = self.records.written(part.file).saturating_sub(part.offset);
        let Some(len) = usize::try_from(part.len.min(left)).ok().filter(|len| *len > 0) else {
            return self.miss(&page, &Missing::Lost);
        };
        let ticket = self.out.read_disk(part.file, part.offset, len);
        self.pages.waiting.insert(ticket, (page, part));
    }

    /// An answer that nobody waits for is ignored.
    pub(crate) fn on_records_read(&mut self, ticket: Ticket, bytes: Option<Bytes>) {
        let Some((mut page, part)) = self.pages.waiting.remove(&ticket) else { return };
        let Some(bytes) = bytes else { return self.miss(&page, &Missing::Lost) };
        mark!(ReplicaRecordsRead);
        let read = match part.what {
            What::Records => return self.on_part(page, part, &bytes),
            What::Leaf => {
                let leaf: Option<Leaf> = read_frame(part, &bytes);
                leaf.ok_or(Missing::Lost).and_then(|leaf| self.pages.on_leaf(&mut page, &leaf))
            }
            What::Root => {
                let root = read_frame(part, &bytes);
                root.map(|root| self.pages.remember(part.file, root)).ok_or(Missing::Lost)
            }
        };
        match read {
            Ok(()) => self.read_on_records(page),
            Err(missing) => self.miss(&page, &missing),
        }
    }

    /// Tells somebody why there is no reading on.
    fn miss(&mut self, page: &Page, missing: &Missing) {
        let oldest = self.keyspaces.oldest_record(page.keyspace).unwrap_or_default();
        if let Missing::Lost = missing
            && let Ok(file) = self.records.file_with(page.keyspace, page.wanted)
        {
            self.doubts.doubt([file.key()]);
        }
        let error = match missing {
            // Its file went while it was looked for.
            Missing::Lost if oldest == page.oldest => {
                // Nothing says when the disk can read it again, or whether another member can.
                let reason = "a record can't be read from this member's disk".into();
                Error::Unknown { reason }
            }
            Missing::Gone | Missing::Lost => Error::Refused(Refusal::RecordsDropped { oldest }),
        };
        self.out.reply(page.token, Err(error));
    }

    fn on_part(&mut self, mut page: Page, part: Part, bytes: &[u8]) {
        let FileName::Records { keyspace, first } = part.file else { return };
        let stream = FrameStream::records(keyspace, first);
        let (mut at, mut there) = (0, Vec::new());
        while let Some(len) = claimed_len(&bytes[at..])
            && let Some(frame) = bytes[at..].get(..len)
        {
            let Ok(frame) = stream.decode(frame, part.offset + at as u64) else {
                return self.miss(&page, &Missing::Lost);
            };
            at += len;
            // Behind the records there is their index.
            if frame.head.kind == FrameKind::Record {
                there.push(frame.payload);
            }
        }
        if at == 0 {
            // A record that is longer than a part.
            let claimed = claimed_len(bytes).map_or(0, |len| len as u64);
            let len = if claimed > bytes.len() as u64 { claimed } else { 0 };
            return self.read_part(page, Part { len, ..part });
        }
        let begin = there.first().and_then(|bytes| StoredRecordHeader::decode(bytes).ok());
        let begin = begin.map(|head| head.position);
        // A file has its records without a gap.
        let find = |wanted: Position| {
            let nth = wanted.get().checked_sub(begin?.get())?;
            there.get(usize::try_from(nth).ok()?)
        };
        let is_found = find(page.wanted).is_some();
        while page.room > 0
            && let Some(bytes) = find(page.wanted)
        {
            match StoredRecord::decode(keyspace, bytes) {
                Ok(record) if record.position == page.wanted => page.take(Arc::new(record)),
                _ => return self.miss(&page, &Missing::Lost),
            }
        }
        let offset = part.offset + at as u64;
        match is_found {
            true => self.read_on_records(page),
            false => self.read_part(page, Part { offset, len: PART, ..part }),
        }
    }
}

/// A frame of a file's index.
fn read_frame<T: Decode>(part: Part, bytes: &[u8]) -> Option<T> {
    let FileName::Records { keyspace, first } = part.file else { return None };
    let frame = FrameStream::records(keyspace, first).decode(bytes, part.offset).ok()?;
    decode_all(frame.payload).ok()
}
