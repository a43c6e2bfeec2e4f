//! Frames: the checksummed unit of segments and snapshots.
//!
//! ```text
//!  0 checksum  u64   of the rest, including padding; seeded with the frame's location
//!  8 len       u32   payload bytes
//! 12 kind      u8
//! 13 version   u8    of the payload's format
//! 14 states    u16   hard states in the segment, including this frame; zero in other files
//! 16 group     u32
//! 20 batch     u32   start offset of the frame's batch; all earlier bytes were durable
//! 24 index     u64   with the term: the log's last entry after this frame
//! 32 term      u64
//! 40 chain     u64   checksum of the previous frame, which may be in the previous segment
//! 48 payload, then zeros up to a multiple of 8
//! ```
//!
//! The seed derives from the cluster, file and offset, so intact bytes in the wrong location (a
//! misdirected write, a leftover of an older file) fail the checksum. The seed depends on no other
//! frame, so frames after damage can still be validated. The chain detects lost writes: the next
//! frame does not match the stale frame left behind. Snapshots use a digest instead of a chain.
//!
//! The kind of a corrupt frame is unknown. The `states` count of later frames shows whether it was
//! a hard state (term and vote); only then can the newest hard state be lost.

use alloc::vec::Vec;

use synod_base::{
    ClusterId, Encode, GroupId, KeyspaceId, LogIndex, LogPosition, Position, Term, checksum,
};

/// Bytes before a frame's payload.
pub const FRAME_HEADER_LEN: usize = 48;

const ALIGNMENT: usize = 8;

/// The newest payload version of every kind.
const VERSION: u8 = 1;

/// The type of a frame's payload. The discriminants are part of the disk format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum FrameKind {
    /// Opens a segment.
    SegmentHeader = 1,
    /// Seals a segment. The log continues in the next one.
    SegmentTrailer = 2,
    Entry = 3,
    /// Term and vote.
    HardState = 4,
    /// A snapshot is durable.
    SnapshotMarker = 5,
    /// Sets the log's last entry to the frame's position.
    Last = 6,
    /// A record of a stream.
    Record = 7,
    /// A ring slot, which records how much of the log is durable.
    Acknowledged = 8,
    /// The position up to which acknowledged entries may have been lost.
    MaybeLost = 9,
    /// A leaf of the index at the end of a full records file. Maps streams to their records.
    RecordLeaf = 10,
    /// The root of that index. Locates the leaves.
    RecordRoot = 11,
    /// Opens a snapshot.
    SnapshotHeader = 16,
    SnapshotChunk = 17,
    /// Closes a snapshot, which is incomplete without it.
    SnapshotTrailer = 18,
    /// Lists the records files that a snapshot depends on.
    SnapshotRecords = 19,
    /// Consensus protocol metadata. Follows the header of a sealed snapshot.
    SnapshotMetadata = 20,
}

impl FrameKind {
    fn from_number(number: u8) -> Option<Self> {
        Some(match number {
            1 => Self::SegmentHeader,
            2 => Self::SegmentTrailer,
            3 => Self::Entry,
            4 => Self::HardState,
            5 => Self::SnapshotMarker,
            6 => Self::Last,
            7 => Self::Record,
            8 => Self::Acknowledged,
            9 => Self::MaybeLost,
            10 => Self::RecordLeaf,
            11 => Self::RecordRoot,
            16 => Self::SnapshotHeader,
            17 => Self::SnapshotChunk,
            18 => Self::SnapshotTrailer,
            19 => Self::SnapshotRecords,
            20 => Self::SnapshotMetadata,
            _ => return None,
        })
    }
}

/// The header fields that a frame's writer supplies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameHeader {
    pub kind: FrameKind,
    pub group: GroupId,
    /// The file offset at which the frame's batch starts.
    pub batch_start: u32,
    pub index: LogIndex,
    pub term: Term,
}

impl FrameHeader {
    pub(crate) fn position(&self) -> LogPosition {
        LogPosition::new(self.term, self.index)
    }
}

/// State carried from one frame to the next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ChainState {
    /// The previous frame's checksum, or zero if there is none.
    pub(crate) chain: u64,
    /// The number of hard states in the segment so far.
    pub(crate) hard_state_count: u16,
}

/// A decoded frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskFrame<'a> {
    pub head: FrameHeader,
    /// The previous frame's checksum.
    pub chain: u64,
    pub checksum: u64,
    /// The number of hard states in the segment, including this frame.
    pub hard_state_count: u16,
    /// The payload, without padding.
    pub payload: &'a [u8],
    /// The offset of the next frame.
    pub end: usize,
}

/// A failure to decode a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameDecodeError {
    /// The input is empty or zeroed, so no frame was written here.
    Blank,
    /// The bytes are not a valid frame for this location.
    Corrupt,
    /// An intact frame of a kind or version that this release does not know.
    Unsupported { kind: u8, version: u8 },
}

/// Encodes and decodes the frames of one file, whose identity seeds their checksums.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameCodec {
    cluster: ClusterId,
    file_kind: u8,
    file_number: u64,
}

impl FrameCodec {
    #[must_use]
    pub const fn segment(cluster: ClusterId, sequence: u64) -> Self {
        Self { cluster, file_kind: 1, file_number: sequence }
    }

    #[must_use]
    pub fn snapshot(cluster: ClusterId, index: LogIndex) -> Self {
        Self { cluster, file_kind: 2, file_number: index.get() }
    }

    /// Returns the codec of a records file. The file is identical on all members and in clusters
    /// restored from a backup, so the seed uses only the keyspace and first record.
    #[must_use]
    pub fn records(keyspace: KeyspaceId, first: Position) -> Self {
        Self {
            cluster: ClusterId::new(keyspace.get().into()),
            file_kind: 4,
            file_number: first.get(),
        }
    }

    #[must_use]
    pub(crate) fn ring(cluster: ClusterId) -> Self {
        Self { cluster, file_kind: 3, file_number: 0 }
    }

    /// Appends a frame without a chain to `out`, to be written at `offset` of the file.
    ///
    /// # Panics
    /// Panics if the payload is 4 GiB or more, or `offset` is not a multiple of 8.
    pub fn encode(
        &self,
        out: &mut Vec<u8>,
        offset: u64,
        head: &FrameHeader,
        payload: impl FnOnce(&mut Vec<u8>),
    ) {
        self.encode_chained(out, offset, ChainState::default(), head, payload);
    }

    /// Appends a chained frame and returns its checksum.
    pub(crate) fn encode_chained(
        &self,
        out: &mut Vec<u8>,
        offset: u64,
        previous: ChainState,
        head: &FrameHeader,
        payload: impl FnOnce(&mut Vec<u8>),
    ) -> u64 {
        assert!(offset.is_multiple_of(ALIGNMENT as u64), "frames are aligned");
        let start = out.len();
        out.resize(start + FRAME_HEADER_LEN, 0);
        payload(out);
        let len = out.len() - start - FRAME_HEADER_LEN;
        let len32 = u32::try_from(len).expect("a payload stays below 4 GiB");
        out.resize(start + framed_len(len), 0);
        let frame = &mut out[start..];
        frame[8..12].copy_from_slice(&len32.to_le_bytes());
        frame[12] = head.kind as u8;
        frame[13] = VERSION;
        let is_state = u16::from(head.kind == FrameKind::HardState);
        frame[14..16].copy_from_slice(&(previous.hard_state_count + is_state).to_le_bytes());
        frame[16..20].copy_from_slice(&head.group.get().to_le_bytes());
        frame[20..24].copy_from_slice(&head.batch_start.to_le_bytes());
        frame[24..32].copy_from_slice(&head.index.get().to_le_bytes());
        frame[32..40].copy_from_slice(&head.term.get().to_le_bytes());
        frame[40..48].copy_from_slice(&previous.chain.to_le_bytes());
        let sum = checksum(self.seed(offset), &frame[8..]);
        frame[..8].copy_from_slice(&sum.to_le_bytes());
        sum
    }

    /// Decodes the frame at the start of `bytes`, which were read from file offset `offset`. The
    /// frame's `end` is relative to `bytes`.
    ///
    /// # Errors
    /// Fails if the frame is blank, corrupt or unsupported.
    pub fn decode<'a>(
        &self,
        bytes: &'a [u8],
        offset: u64,
    ) -> Result<DiskFrame<'a>, FrameDecodeError> {
        let Some(header) = bytes.first_chunk::<FRAME_HEADER_LEN>() else {
            return Err(if bytes.iter().all(|byte| *byte == 0) {
                FrameDecodeError::Blank
            } else {
                FrameDecodeError::Corrupt
            });
        };
        let len = u32_at(header, 8) as usize;
        let (kind, version) = (header[12], header[13]);
        if kind == 0 && header.iter().all(|byte| *byte == 0) {
            return Err(FrameDecodeError::Blank);
        }
        let end = framed_len(len);
        if kind == 0 || version == 0 || end > bytes.len() {
            return Err(FrameDecodeError::Corrupt);
        }
        let sum = u64_at(header, 0);
        if checksum(self.seed(offset), &bytes[8..end]) != sum {
            return Err(FrameDecodeError::Corrupt);
        }
        let Some(kind) = FrameKind::from_number(kind).filter(|_| version == VERSION) else {
            return Err(FrameDecodeError::Unsupported { kind, version });
        };
        let head = FrameHeader {
            kind,
            group: GroupId::new(u32_at(header, 16)),
            batch_start: u32_at(header, 20),
            index: LogIndex::new(u64_at(header, 24)),
            term: Term::new(u64_at(header, 32)),
        };
        let payload = &bytes[FRAME_HEADER_LEN..FRAME_HEADER_LEN + len];
        let hard_state_count = u16::from_le_bytes([header[14], header[15]]);
        Ok(DiskFrame {
            head,
            chain: u64_at(header, 40),
            checksum: sum,
            hard_state_count,
            payload,
            end,
        })
    }

    /// Returns the total frame length according to `header`. The value is untrusted until
    /// [`decode`](Self::decode) succeeds.
    #[must_use]
    pub fn claimed_len(header: &[u8; FRAME_HEADER_LEN]) -> usize {
        framed_len(u32_at(header, 8) as usize)
    }

    /// Returns the batch offset according to `header`, without validating it.
    pub(crate) fn claimed_batch(header: &[u8; FRAME_HEADER_LEN]) -> u32 {
        u32_at(header, 20)
    }

    fn seed(&self, offset: u64) -> u64 {
        let mut location = [0; 17];
        location[0] = self.file_kind;
        location[1..9].copy_from_slice(&self.file_number.to_le_bytes());
        location[9..].copy_from_slice(&offset.to_le_bytes());
        checksum(self.cluster.get(), &location)
    }
}

/// Returns the length of a frame, including header and padding.
pub(crate) fn framed_len(payload_len: usize) -> usize {
    (FRAME_HEADER_LEN + payload_len).next_multiple_of(ALIGNMENT)
}

/// Returns a payload writer for [`FrameCodec::encode`] that encodes `value`.
pub(crate) fn payload_writer(value: &impl Encode) -> impl FnOnce(&mut Vec<u8>) {
    move |out| value.encode(out)
}

fn u32_at(bytes: &[u8; FRAME_HEADER_LEN], offset: usize) -> u32 {
    u32::from_le_bytes([bytes[offset], bytes[offset + 1], bytes[offset + 2], bytes[offset + 3]])
}

fn u64_at(bytes: &[u8; FRAME_HEADER_LEN], offset: usize) -> u64 {
    u64::from(u32_at(bytes, offset)) | u64::from(u32_at(bytes, offset + 4)) << 32
}

#[cfg(test)]
mod tests;
