//! Where the records of a file are: each by its position, and those of each stream.
//!
//! While a file grows this is in memory. Behind the last record of a full file it is written in frames: *leaves* with
//! the streams in order, then a *root* that says where each leaf is. So it is the same on all members, comes along
//! with the file, and a reader needs the root and one leaf to find a stream among all records of a file.

use alloc::vec::Vec;

use synod_base::{Decode, DecodeError, Encode, Position, Reader, Revision};
use synod_keyspace::{NameHash, StoredRecordHeader};

/// The place of one record in so many is noted. Reading one record means reading its neighbours, too.
const OFFSET_INTERVAL: u64 = 16;

/// Records per leaf: about 18 KB.
const LEAF_LEN: usize = 512;

/// A record of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RecordIndexEntry {
    pub(super) stream: NameHash,
    pub(super) revision: Revision,
    pub(super) position: Position,
    /// That of the stream's record before it; zero for none.
    pub(super) prev_position: Position,
}

impl RecordIndexEntry {
    /// The stream's record before it: revision and position.
    pub(super) fn predecessor(&self) -> (Revision, Position) {
        (Revision::new(self.revision.get() - 1), self.prev_position)
    }
}

/// What a file has that still grows.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemoryIndex {
    /// In the order of their positions.
    entries: Vec<RecordIndexEntry>,
    offsets: SparseOffsets,
}

/// Where some records begin.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct SparseOffsets(Vec<u32>);

/// What the root of a file says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct IndexRoot {
    offsets: SparseOffsets,
    /// The last record of each leaf, and where that begins.
    leaves: Vec<((NameHash, Revision), u32)>,
    /// Where the root begins, and the last leaf ends.
    root_offset: u32,
}

/// A frame of the index.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct IndexLeaf(pub(super) Vec<RecordIndexEntry>);

impl MemoryIndex {
    pub(super) fn push(&mut self, head: &StoredRecordHeader, offset: u64) {
        let StoredRecordHeader { stream, revision, position, prev_position, .. } = *head;
        if (self.entries.len() as u64).is_multiple_of(OFFSET_INTERVAL) {
            self.offsets.0.push(offset_u32(offset));
        }
        self.entries.push(RecordIndexEntry { stream, revision, position, prev_position });
    }

    /// The record at a position, if it is here.
    pub(super) fn get(&self, position: Position) -> Option<&RecordIndexEntry> {
        let first = self.entries.first()?.position;
        let index = position.get().checked_sub(first.get())?;
        self.entries.get(usize::try_from(index).ok()?)
    }

    pub(super) fn locate(&self, first: Position, position: Position) -> (u64, Option<u64>) {
        self.offsets.locate(first, position)
    }

    /// The leaves, and the root behind them but for where they are.
    pub(super) fn to_frames(&self) -> (Vec<IndexLeaf>, IndexRoot) {
        let Self { mut entries, offsets } = self.clone();
        entries.sort_unstable();
        let leaves = entries.chunks(LEAF_LEN).map(|entries| IndexLeaf(entries.to_vec())).collect();
        (leaves, IndexRoot { offsets, ..IndexRoot::default() })
    }
}

impl SparseOffsets {
    /// From where on a record is found, and where those behind it begin, of a file that begins with `first`.
    fn locate(&self, first: Position, position: Position) -> (u64, Option<u64>) {
        let index = (position.get() - first.get()) / OFFSET_INTERVAL;
        let index = usize::try_from(index).unwrap_or(usize::MAX);
        let offset_at = |index: usize| self.0.get(index).map(|offset| u64::from(*offset));
        (offset_at(index).unwrap_or(0), offset_at(index.saturating_add(1)))
    }
}

impl IndexRoot {
    /// The next leaf begins at `offset`.
    pub(super) fn add_leaf(&mut self, leaf: &IndexLeaf, offset: u64) {
        let last = leaf.0.last().expect("a leaf has records");
        self.leaves.push(((last.stream, last.revision), offset_u32(offset)));
    }

    /// The root begins at `offset`.
    pub(super) fn set_root_offset(&mut self, offset: u64) {
        self.root_offset = offset_u32(offset);
    }

    pub(super) fn locate(&self, first: Position, position: Position) -> (u64, Option<u64>) {
        self.offsets.locate(first, position)
    }

    /// Where the leaf begins that has the stream's first record from a revision on, if any has, and its length.
    pub(super) fn leaf(&self, stream: NameHash, from: Revision) -> Option<(u64, u64)> {
        let index = self.leaves.partition_point(|(last, _)| *last < (stream, from));
        let (_, start) = self.leaves.get(index)?;
        let end = self.leaves.get(index + 1).map_or(self.root_offset, |(_, next)| *next);
        Some(((*start).into(), end.checked_sub(*start)?.into()))
    }

    /// About how much memory it takes.
    pub(super) fn size(&self) -> usize {
        4 * self.offsets.0.len() + size_of::<((NameHash, Revision), u32)>() * self.leaves.len()
    }
}

impl IndexLeaf {
    /// The stream's records with these revisions, both included.
    pub(super) fn range(
        &self,
        stream: NameHash,
        from: Revision,
        to: Revision,
    ) -> &[RecordIndexEntry] {
        let start = self.0.partition_point(|entry| (entry.stream, entry.revision) < (stream, from));
        let end = self.0.partition_point(|entry| (entry.stream, entry.revision) <= (stream, to));
        &self.0[start..end.max(start)]
    }
}

/// Files of records are followed by the next long before.
fn offset_u32(offset: u64) -> u32 {
    u32::try_from(offset).expect("a file of records stays below 4 GiB")
}

impl Encode for IndexRoot {
    fn encode(&self, out: &mut Vec<u8>) {
        self.offsets.0.encode(out);
        self.leaves.encode(out);
        self.root_offset.encode(out);
    }
}

impl Decode for IndexRoot {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            offsets: SparseOffsets(Vec::decode(input)?),
            leaves: Vec::decode(input)?,
            root_offset: u32::decode(input)?,
        })
    }
}

impl Encode for IndexLeaf {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }
}

impl Decode for IndexLeaf {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self(Vec::decode(input)?))
    }
}

impl Encode for RecordIndexEntry {
    fn encode(&self, out: &mut Vec<u8>) {
        self.stream.encode(out);
        self.revision.encode(out);
        self.position.encode(out);
        self.prev_position.encode(out);
    }
}

impl Decode for RecordIndexEntry {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            stream: NameHash::decode(input)?,
            revision: Revision::decode(input)?,
            position: Position::decode(input)?,
            prev_position: Position::decode(input)?,
        })
    }
}
