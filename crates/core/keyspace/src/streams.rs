//! What a keyspace remembers of its streams: how far each has come, and what conditions need of the newest
//! records. Bodies are not here: [`Applied::appended`](crate::Applied::appended) hands them out once.

mod by_hash;
mod kept;
mod recent;

use alloc::vec::Vec;

use synod_base::{
    Decode, DecodeError, Digest, Encode, KeyspaceId, Position, Reader, Revision, Time, mark,
};

use crate::ledger::Ledger;
use crate::name_hash::NameHash;
use crate::{Append, Appended, Error, Expect, OpResponse, Record, digest};

use by_hash::ByHash;
pub use kept::Retention;
pub(crate) use kept::{Gap, Kept, STREAMS_MAX};
pub(crate) use recent::{Outline, RECENT_MAX, Recent};

/// Bytes that most items of the digest stay below.
const ITEM_LEN: usize = 96;

/// Where a stream ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Head {
    /// That of its last record.
    pub(crate) revision: Revision,
    /// Where that is, or was; zero for a stream that is not known.
    pub(crate) position: Position,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Streams {
    pub(crate) heads: Ledger<NameHash, Head, ByHash<Head>>,
    pub(crate) recent: Recent,
    pub(crate) kept: Kept,
    /// The gaps before the one in `kept` that had remembered records before them at the last restore, newest first.
    pub(crate) earlier_gaps: Vec<Gap>,
    digest: Digest,
}

impl Streams {
    /// Checks what an append expects, and whether there is room for it beside what is `planned`. Whoever tries again
    /// what was done is not told that it can't be done.
    pub(crate) fn check(&self, append: &Append, planned: &mut u64) -> Result<(), Error> {
        self.check_expected(append)?;
        if self.kept.quota_bytes > 0 {
            let is_new = |record: &&Record| self.place(record).is_none();
            let weight = |record: &Record| record.weight(&append.stream);
            *planned += append.records.iter().filter(is_new).map(weight).sum::<u64>();
        }
        self.kept.check_room(append.keyspace, *planned)
    }

    /// Where a record is with the same name.
    fn place(&self, record: &Record) -> Option<Position> {
        record.once.as_ref().and_then(|once| self.find(NameHash::of(once)))
    }

    /// Where the record is that has this name.
    fn find(&self, once: NameHash) -> Option<Position> {
        self.recent.find(once).map(|position| self.gaps().fold(position, |at, gap| gap.place(at)))
    }

    fn check_expected(&self, append: &Append) -> Result<(), Error> {
        let place = |record: &Record| self.place(record);
        let repeats = || {
            !append.records.is_empty()
                && append.records.iter().all(|record| place(record).is_some())
        };
        match &append.expect {
            Expect::New => match append.records.iter().find_map(place) {
                Some(position) => Err(Error::RecordExists { position }),
                None => Ok(()),
            },
            Expect::Any => Ok(()),
            _ if repeats() => Ok(()),
            Expect::Revision(expected) => {
                let Head { revision: found, position } = self.head(NameHash::of(&append.stream));
                let is_new = position == Position::ZERO && *expected == Revision::ZERO;
                match found == *expected || is_new {
                    true => Ok(()),
                    false => Err(Error::StreamRevision { expected: *expected, found }),
                }
            }
            Expect::Unmatched { query, after } => match self.recent.newest_match(query, *after)? {
                Some(position) => Err(Error::RecordMatches { position }),
                None => Ok(()),
            },
        }
    }

    /// Appends what is new of a checked append.
    pub(crate) fn append(
        &mut self,
        append: &Append,
        time: Time,
        appended: &mut Vec<Appended>,
    ) -> OpResponse {
        let stream = NameHash::of(&append.stream);
        let mut head = self.head(stream);
        let before = head;
        let mut positions = Vec::with_capacity(append.records.len());
        for record in &append.records {
            let once = record.once.as_deref().map(NameHash::of);
            if let Some(position) = once.and_then(|once| self.find(once)) {
                mark!(KeyspaceRecordRepeated);
                positions.push(position);
                continue;
            }
            self.kept.bytes += record.weight(&append.stream);
            let position = self.push(append.keyspace, Outline::of(record, once));
            appended.push(Appended {
                keyspace: append.keyspace,
                stream: append.stream.clone(),
                revision: head.revision.next(),
                position,
                before: head.position,
                time,
                record: record.clone(),
            });
            head = Head { revision: head.revision.next(), position };
            positions.push(position);
        }
        if head != before {
            self.set_head(append.keyspace, stream, head);
        }
        OpResponse::Append { revision: head.revision, positions }
    }

    pub(crate) fn head(&self, stream: NameHash) -> Head {
        // One that is not known may have been forgotten.
        let new = Head { revision: self.kept.forgotten, position: Position::ZERO };
        self.heads.get(&stream).copied().unwrap_or(new)
    }

    /// Moves a stream on.
    pub(crate) fn set_head(&mut self, keyspace: KeyspaceId, stream: NameHash, head: Head) {
        if let Some(old) = self.heads.insert(stream, head) {
            self.digest.remove(&head_item(keyspace, stream, old));
        }
        self.digest.add(&head_item(keyspace, stream, head));
    }

    /// Adds the next record's outline, and lets go of the one that is no longer among the newest.
    pub(crate) fn push(&mut self, keyspace: KeyspaceId, outline: Outline) -> Position {
        let position = self.recent.last().next();
        self.digest.add(&outline_item(keyspace, position, &outline));
        if let Some((position, old)) = self.recent.push(outline) {
            self.digest.remove(&outline_item(keyspace, position, old));
        }
        self.recent.trim();
        position
    }

    /// Begins anew, after `last`, with what a snapshot has of the newest records and the streams.
    pub(crate) fn begin(&mut self, last: Position) -> Result<(), &'static str> {
        if self.recent.last() != Position::ZERO {
            return Err("a keyspace's streams once");
        }
        self.recent = Recent::new(last, RECENT_MAX);
        Ok(())
    }

    /// Takes the next stream of a snapshot.
    pub(crate) fn restore_head(
        &mut self,
        keyspace: KeyspaceId,
        stream: NameHash,
        head: Head,
    ) -> Result<(), &'static str> {
        if head.position > self.recent.last() || head.revision == Revision::ZERO {
            return Err("a stream that ends at one of the keyspace's records");
        }
        self.set_head(keyspace, stream, head);
        Ok(())
    }

    /// Keeps what is there now for a snapshot.
    pub(crate) fn pin(&mut self) {
        self.heads.pin();
        self.recent.pin();
    }

    pub(crate) fn unpin(&mut self) {
        self.heads.unpin();
        self.recent.unpin();
    }

    /// About how many bytes a snapshot takes for them.
    pub(crate) fn snapshot_len(&self) -> u64 {
        let each = 1 + size_of::<NameHash>() + size_of::<Head>();
        (each * self.heads.len()) as u64 + self.recent.snapshot_len()
    }

    /// How much is put aside for a snapshot.
    pub(crate) fn kept(&self) -> usize {
        self.heads.kept() + self.recent.kept()
    }

    pub(crate) fn digest(&self) -> Digest {
        self.digest
    }

    /// The digest computed anew.
    pub(crate) fn recomputed(&self, keyspace: KeyspaceId) -> Digest {
        let mut digest = Digest::default();
        for (stream, head) in self.heads.iter() {
            digest.add(&head_item(keyspace, *stream, *head));
        }
        for (position, outline) in self.recent.from(self.recent.oldest()) {
            digest.add(&outline_item(keyspace, position, outline));
        }
        digest
    }
}

fn head_item(keyspace: KeyspaceId, stream: NameHash, head: Head) -> Vec<u8> {
    let mut item = Vec::with_capacity(ITEM_LEN);
    item.push(digest::STREAM);
    keyspace.encode(&mut item);
    stream.encode(&mut item);
    head.encode(&mut item);
    item
}

fn outline_item(keyspace: KeyspaceId, position: Position, outline: &Outline) -> Vec<u8> {
    let mut item = Vec::with_capacity(ITEM_LEN);
    item.push(digest::RECORD);
    keyspace.encode(&mut item);
    position.encode(&mut item);
    outline.encode(&mut item);
    item
}

impl Encode for Head {
    fn encode(&self, out: &mut Vec<u8>) {
        self.revision.encode(out);
        self.position.encode(out);
    }
}

impl Decode for Head {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { revision: Revision::decode(input)?, position: Position::decode(input)? })
    }
}
