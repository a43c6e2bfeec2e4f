//! The index of a record file, by position and by stream.
//!
//! An active file's index is in memory. When the file is full, the index is appended as frames:
//! *leaves* sorted by stream, then a *root* with the offset of each leaf. It is thus identical on
//! all members and is copied with the file. Finding a stream takes the root and one leaf.

use alloc::vec::Vec;

use synod_base::{Decode, DecodeError, Encode, Position, Reader, Revision};
use synod_keyspace::{NameHash, StoredRecordHeader};

/// Only every nth record's offset is stored, so reading a record also reads its neighbours.
const OFFSET_INTERVAL: u64 = 16;

/// Records per leaf: about 18 KB.
const LEAF_LEN: usize = 512;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RecordIndexEntry {
    pub(super) stream: NameHash,
    pub(super) revision: Revision,
    pub(super) position: Position,
    /// The position of the stream's previous record, or zero.
    pub(super) prev_position: Position,
}

impl RecordIndexEntry {
    /// Returns the revision and position of the stream's previous record.
    pub(super) fn predecessor(&self) -> (Revision, Position) {
        (Revision::new(self.revision.get() - 1), self.prev_position)
    }
}

/// The in-memory index of a file whose index is not on disk yet.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemoryIndex {
    /// Ordered by position.
    entries: Vec<RecordIndexEntry>,
    offsets: SparseOffsets,
}

/// The offset of every [`OFFSET_INTERVAL`]th record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct SparseOffsets(Vec<u32>);

/// The root frame of a full file's index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct IndexRoot {
    offsets: SparseOffsets,
    /// The last record and the offset of each leaf.
    leaves: Vec<((NameHash, Revision), u32)>,
    /// The root's own offset, which is also the end of the last leaf.
    root_offset: u32,
}

/// A leaf frame, sorted by stream and revision.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct IndexLeaf(pub(super) Vec<RecordIndexEntry>);

impl MemoryIndex {
    pub(super) fn push(&mut self, header: &StoredRecordHeader, offset: u64) {
        let StoredRecordHeader { stream, revision, position, prev_position, .. } = *header;
        if (self.entries.len() as u64).is_multiple_of(OFFSET_INTERVAL) {
            self.offsets.0.push(offset_u32(offset));
        }
        self.entries.push(RecordIndexEntry { stream, revision, position, prev_position });
    }

    pub(super) fn get(&self, position: Position) -> Option<&RecordIndexEntry> {
        let first = self.entries.first()?.position;
        let index = position.get().checked_sub(first.get())?;
        self.entries.get(usize::try_from(index).ok()?)
    }

    pub(super) fn locate(&self, first: Position, position: Position) -> (u64, Option<u64>) {
        self.offsets.locate(first, position)
    }

    /// Builds the leaves and the root. The caller adds their offsets to the root.
    pub(super) fn to_frames(&self) -> (Vec<IndexLeaf>, IndexRoot) {
        let Self { mut entries, offsets } = self.clone();
        entries.sort_unstable();
        let leaves = entries.chunks(LEAF_LEN).map(|entries| IndexLeaf(entries.to_vec())).collect();
        (leaves, IndexRoot { offsets, ..IndexRoot::default() })
    }
}

impl SparseOffsets {
    /// Returns the start and, if known, the end of the byte range that holds `position`, in a file
    /// whose first position is `first`.
    fn locate(&self, first: Position, position: Position) -> (u64, Option<u64>) {
        let index = (position.get() - first.get()) / OFFSET_INTERVAL;
        let index = usize::try_from(index).unwrap_or(usize::MAX);
        let offset_at = |index: usize| self.0.get(index).map(|offset| u64::from(*offset));
        (offset_at(index).unwrap_or(0), offset_at(index.saturating_add(1)))
    }
}

impl IndexRoot {
    /// Records the offset of the next leaf.
    pub(super) fn add_leaf(&mut self, leaf: &IndexLeaf, offset: u64) {
        let last = leaf.0.last().expect("a leaf has records");
        self.leaves.push(((last.stream, last.revision), offset_u32(offset)));
    }

    pub(super) fn set_root_offset(&mut self, offset: u64) {
        self.root_offset = offset_u32(offset);
    }

    pub(super) fn locate(&self, first: Position, position: Position) -> (u64, Option<u64>) {
        self.offsets.locate(first, position)
    }

    /// Returns the offset and length of the leaf that would hold the stream's first record at or
    /// after `from`.
    pub(super) fn leaf(&self, stream: NameHash, from: Revision) -> Option<(u64, u64)> {
        let index = self.leaves.partition_point(|(last, _)| *last < (stream, from));
        let (_, start) = self.leaves.get(index)?;
        let end = self.leaves.get(index + 1).map_or(self.root_offset, |(_, next)| *next);
        Some(((*start).into(), end.checked_sub(*start)?.into()))
    }

    /// Estimates the root's memory use.
    pub(super) fn size(&self) -> usize {
        4 * self.offsets.0.len() + size_of::<((NameHash, Revision), u32)>() * self.leaves.len()
    }
}

impl IndexLeaf {
    /// Returns the stream's entries with revisions in `from..=to`.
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

/// Narrows an offset. Record files roll over long before 4 GiB.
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
