//! Where the records of a file are: each by its position, and those of each stream.
//!
//! While a file grows this is in memory. Behind the last record of a full file it is written in frames: *leaves* with
//! the streams in order, then a *root* that says where each leaf is. So it is the same on all members, comes along
//! with the file, and a reader needs the root and one leaf to find a stream among all records of a file.

use alloc::vec::Vec;

use synod_base::{Decode, DecodeError, Encode, Position, Reader, Revision};
use synod_keyspace::{NameHash, StoredRecordHeader};

/// The place of one record in so many is noted. Reading one record means reading its neighbours, too.
const PLACED_EVERY: u64 = 16;

/// Records per leaf: about 18 KB.
const LEAF_LEN: usize = 512;

/// A record of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Entry {
    pub(super) stream: NameHash,
    pub(super) revision: Revision,
    pub(super) position: Position,
    /// That of the stream's record before it; zero for none.
    pub(super) before: Position,
}

impl Entry {
    /// The stream's record before it: revision and position.
    pub(super) fn one_before(&self) -> (Revision, Position) {
        (Revision::new(self.revision.get() - 1), self.before)
    }
}

/// What a file has that still grows.
#[derive(Clone, Debug, Default)]
pub(crate) struct Contents {
    /// In the order of their positions.
    entries: Vec<Entry>,
    places: Places,
}

/// Where some records begin.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Places(Vec<u32>);

/// What the root of a file says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Root {
    places: Places,
    /// The last record of each leaf, and where that begins.
    leaves: Vec<((NameHash, Revision), u32)>,
    /// Where the root begins, and the last leaf ends.
    at: u32,
}

/// A frame of the index.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Leaf(pub(super) Vec<Entry>);

impl Contents {
    pub(super) fn push(&mut self, head: &StoredRecordHeader, offset: u64) {
        let StoredRecordHeader { stream, revision, position, prev_position: before, .. } = *head;
        if (self.entries.len() as u64).is_multiple_of(PLACED_EVERY) {
            self.places.0.push(short(offset));
        }
        self.entries.push(Entry { stream, revision, position, before });
    }

    /// The record at a position, if it is here.
    pub(super) fn get(&self, position: Position) -> Option<&Entry> {
        let first = self.entries.first()?.position;
        let nth = position.get().checked_sub(first.get())?;
        self.entries.get(usize::try_from(nth).ok()?)
    }

    pub(super) fn place(&self, first: Position, position: Position) -> (u64, Option<u64>) {
        self.places.of(first, position)
    }

    /// The leaves, and the root behind them but for where they are.
    pub(super) fn to_index(&self) -> (Vec<Leaf>, Root) {
        let Self { mut entries, places } = self.clone();
        entries.sort_unstable();
        let leaves = entries.chunks(LEAF_LEN).map(|entries| Leaf(entries.to_vec())).collect();
        (leaves, Root { places, ..Root::default() })
    }
}

impl Places {
    /// From where on a record is found, and where those behind it begin, of a file that begins with `first`.
    fn of(&self, first: Position, position: Position) -> (u64, Option<u64>) {
        let nth = (position.get() - first.get()) / PLACED_EVERY;
        let nth = usize::try_from(nth).unwrap_or(usize::MAX);
        let place = |nth: usize| self.0.get(nth).map(|offset| u64::from(*offset));
        (place(nth).unwrap_or(0), place(nth.saturating_add(1)))
    }
}

impl Root {
    /// The next leaf begins at `offset`.
    pub(super) fn add(&mut self, leaf: &Leaf, offset: u64) {
        let last = leaf.0.last().expect("a leaf has records");
        self.leaves.push(((last.stream, last.revision), short(offset)));
    }

    /// The root begins at `offset`.
    pub(super) fn end(&mut self, offset: u64) {
        self.at = short(offset);
    }

    pub(super) fn place(&self, first: Position, position: Position) -> (u64, Option<u64>) {
        self.places.of(first, position)
    }

    /// Where the leaf begins that has the stream's first record from a revision on, if any has, and its length.
    pub(super) fn leaf(&self, stream: NameHash, from: Revision) -> Option<(u64, u64)> {
        let nth = self.leaves.partition_point(|(last, _)| *last < (stream, from));
        let (_, begin) = self.leaves.get(nth)?;
        let end = self.leaves.get(nth + 1).map_or(self.at, |(_, next)| *next);
        Some(((*begin).into(), end.checked_sub(*begin)?.into()))
    }

    /// About how much memory it takes.
    pub(super) fn size(&self) -> usize {
        4 * self.places.0.len() + size_of::<((NameHash, Revision), u32)>() * self.leaves.len()
    }
}

impl Leaf {
    /// The stream's records with these revisions, both included.
    pub(super) fn run(&self, stream: NameHash, from: Revision, to: Revision) -> &[Entry] {
        let begin = self.0.partition_point(|entry| (entry.stream, entry.revision) < (stream, from));
        let end = self.0.partition_point(|entry| (entry.stream, entry.revision) <= (stream, to));
        &self.0[begin..end.max(begin)]
    }
}

/// Files of records are followed by the next long before.
fn short(offset: u64) -> u32 {
    u32::try_from(offset).expect("a file of records stays below 4 GiB")
}

impl Encode for Root {
    fn encode(&self, out: &mut Vec<u8>) {
        self.places.0.encode(out);
        self.leaves.encode(out);
        self.at.encode(out);
    }
}

impl Decode for Root {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            places: Places(Vec::decode(input)?),
            leaves: Vec::decode(input)?,
            at: u32::decode(input)?,
        })
    }
}

impl Encode for Leaf {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }
}

impl Decode for Leaf {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self(Vec::decode(input)?))
    }
}

impl Encode for Entry {
    fn encode(&self, out: &mut Vec<u8>) {
        self.stream.encode(out);
        self.revision.encode(out);
        self.position.encode(out);
        self.before.encode(out);
    }
}

impl Decode for Entry {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            stream: NameHash::decode(input)?,
            revision: Revision::decode(input)?,
            position: Position::decode(input)?,
            before: Position::decode(input)?,
        })
    }
}
