//! The metadata of a record file, as listed in snapshots.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use synod_base::{Decode, DecodeError, Encode, KeyspaceId, Position, Reader, Time, checksum};
use synod_keyspace::StoredRecordHeader;
use synod_wal::{DiskOp, FileName, FrameCodec, FrameKind};

use super::index::MemoryIndex;
use super::part::{FilePart, FilePartKind};
use crate::frame::claimed_len;

/// Describes the first `len` bytes of a record file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordFile {
    pub(super) keyspace: KeyspaceId,
    pub(super) first: Position,
    /// The position of the newest record.
    pub(super) last: Position,
    pub(crate) len: u64,
    /// A running checksum over all frames.
    checksum: u64,
    /// The offset of the index root; zero while the file is active.
    root_offset: u64,
    /// Total size of the records, excluding framing and index.
    pub(crate) weight: u64,
    /// The timestamp of the newest record.
    pub(crate) newest_time: Time,
}

impl RecordFile {
    pub(super) fn new(keyspace: KeyspaceId, first: Position) -> Self {
        let (last, newest_time) = (Position::ZERO, Time::ZERO);
        Self { keyspace, first, last, len: 0, checksum: 0, root_offset: 0, weight: 0, newest_time }
    }

    /// Returns the position of the newest record.
    pub(crate) fn last(&self) -> Position {
        self.last
    }

    /// Returns whether the file is closed and ends with its index.
    pub(crate) fn is_full(&self) -> bool {
        self.root_offset > 0
    }

    /// Returns the number of records.
    pub(crate) fn count(&self) -> u64 {
        (self.last.get() + 1).saturating_sub(self.first.get())
    }

    pub(crate) fn key(&self) -> (KeyspaceId, Position) {
        (self.keyspace, self.first)
    }

    pub(crate) fn name(&self) -> FileName {
        FileName::Records { keyspace: self.keyspace, first: self.first }
    }

    /// Accounts for an appended frame.
    pub(super) fn add_frame(&mut self, kind: FrameKind, frame: &[u8]) {
        if kind == FrameKind::RecordRoot {
            self.root_offset = self.len;
        }
        self.len += frame.len() as u64;
        // A frame begins with a checksum of the rest.
        self.checksum = checksum(self.checksum, &frame[..8]);
    }

    /// Accounts for an appended record of `weight` bytes.
    pub(super) fn add_record(&mut self, header: &StoredRecordHeader, weight: u64) {
        self.last = header.position;
        self.weight += weight;
        self.newest_time = self.newest_time.max(header.time);
    }

    /// Returns the read that fetches a full file's index root.
    pub(super) fn root(&self) -> FilePart {
        let (offset, kind) = (self.root_offset, FilePartKind::Root);
        FilePart { file: self.name(), offset, len: self.len - offset, kind }
    }

    /// Verifies `bytes` against this metadata and builds their index. The error is the offset at
    /// which verification stopped.
    pub(crate) fn build_index(&self, bytes: &[u8]) -> Result<MemoryIndex, u64> {
        let (mut verified, mut index) =
            (Self::new(self.keyspace, self.first), MemoryIndex::default());
        let is_intact = verified.consume_frames(bytes, &mut index).is_ok() && verified == *self;
        if is_intact { Ok(index) } else { Err(verified.len) }
    }

    /// Verifies and indexes the complete frames at the start of `bytes`, which continue the file.
    /// Returns the number of bytes consumed.
    pub(super) fn consume_frames(
        &mut self,
        bytes: &[u8],
        index: &mut MemoryIndex,
    ) -> Result<usize, &'static str> {
        let codec = FrameCodec::records(self.keyspace, self.first);
        let mut consumed = 0;
        while let Some(len) = claimed_len(&bytes[consumed..])
            && let Some(frame) = bytes[consumed..].get(..len)
        {
            let decoded = codec.decode(frame, self.len).map_err(|_| "no intact record")?;
            if decoded.head.kind == FrameKind::Record {
                let head =
                    StoredRecordHeader::decode(decoded.payload).map_err(|_| "invalid record")?;
                index.push(&head, self.len);
                self.add_record(&head, decoded.payload.len() as u64);
            }
            self.add_frame(decoded.head.kind, frame);
            consumed += len;
        }
        Ok(consumed)
    }
}

impl Encode for RecordFile {
    fn encode(&self, out: &mut Vec<u8>) {
        self.keyspace.encode(out);
        self.first.encode(out);
        self.last.encode(out);
        self.len.encode(out);
        self.checksum.encode(out);
        self.root_offset.encode(out);
        self.weight.encode(out);
        self.newest_time.encode(out);
    }
}

impl Decode for RecordFile {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            keyspace: KeyspaceId::decode(input)?,
            first: Position::decode(input)?,
            last: Position::decode(input)?,
            len: u64::decode(input)?,
            checksum: u64::decode(input)?,
            root_offset: u64::decode(input)?,
            weight: u64::decode(input)?,
            newest_time: Time::decode(input)?,
        })
    }
}

/// The record files that a snapshot lists.
pub(crate) struct RecordFileList(pub(crate) Vec<RecordFile>);

impl Decode for RecordFileList {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let start = input.clone();
        let count = u32::decode(input)?;
        let mut files: Vec<RecordFile> = Vec::new();
        for _ in 0..count {
            let file = RecordFile::decode(input)?;
            let is_next =
                |last: &RecordFile| (last.keyspace, last.first) < (file.keyspace, file.first);
            if !files.last().is_none_or(is_next) {
                return Err(start.error("files in the order of their records"));
            }
            files.push(file);
        }
        Ok(Self(files))
    }
}

/// The index of each keyspace's active file.
pub(crate) type ActiveIndexes = BTreeMap<(KeyspaceId, Position), MemoryIndex>;

/// Returns the operations that make `files` and their directory entries durable.
pub(crate) fn sync_ops(files: impl Iterator<Item = FileName>) -> Vec<DiskOp> {
    let mut ops: Vec<DiskOp> = files.map(|file| DiskOp::Sync { file }).collect();
    if !ops.is_empty() {
        ops.push(DiskOp::SyncDirectory);
    }
    ops
}
