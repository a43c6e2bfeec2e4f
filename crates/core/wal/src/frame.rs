//! Frames: the unit that is written, checked and read back, in segments and in snapshots.
//!
//! ```text
//!  0 checksum  u64   over everything after it, padding included; seeded with the frame's place
//!  8 len       u32   payload bytes
//! 12 kind      u8
//! 13 version   u8    of the payload's format
//! 14 states    u16   terms and votes in the segment up to and with this frame; elsewhere zero
//! 16 group     u32
//! 20 batch     u32   offset at which the batch that holds the frame began; all before was durable
//! 24 index     u64   with the term: the log's last entry once the frame is part of the log
//! 32 term      u64
//! 40 chain     u64   checksum of the frame before it; of the segment before for a header frame
//! 48 payload, then zeros up to a multiple of 8
//! ```
//!
//! The seed is made of cluster, file and offset, so bytes that are intact but lie in the wrong
//! place (a misdirected write, a leftover of an older file) do not pass. It depends on no other
//! frame, so a frame behind damage can still be judged alone. The chain binds a frame to the one
//! before it: where an old frame shows through because a write was lost, its successor does not
//! fit. Frames of snapshots carry no chain; a digest spans those.
//!
//! Where a frame is broken, nothing says what it held. The number of terms and votes in the frames
//! behind it says whether it was one of those: only then is the newest one in doubt.

use alloc::vec::Vec;

use synod_base::{
    ClusterId, Encode, GroupId, KeyspaceId, LogIndex, LogPosition, Position, Term, checksum,
};

/// Bytes before a frame's payload.
pub const FRAME_HEADER_LEN: usize = 48;

/// Frames begin at multiples of this.
const ALIGNMENT: usize = 8;

/// The newest payload version of every kind.
const VERSION: u8 = 1;

/// What a frame holds. The numbers are part of the format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum FrameKind {
    /// Opens a segment.
    SegmentHeader = 1,
    /// Seals a segment: nothing follows, and the next segment does.
    SegmentTrailer = 2,
    Entry = 3,
    /// Term and vote.
    HardState = 4,
    /// A snapshot is durable.
    SnapshotMarker = 5,
    /// The log's last entry is the one that the frame names.
    Last = 6,
    /// A record of a stream.
    Record = 7,
    /// A slot of the ring: up to where the log is known to be durable.
    Acknowledged = 8,
    /// Up to where the disk may have lost acknowledged entries.
    MaybeLost = 9,
    /// Part of the index behind the records of a full file: which records its streams have there.
    RecordLeaf = 10,
    /// The end of that index: where its parts are.
    RecordRoot = 11,
    /// Opens a snapshot.
    SnapshotHeader = 16,
    /// A part of a snapshot.
    SnapshotChunk = 17,
    /// Closes a snapshot: without it the snapshot is not whole.
    SnapshotTrailer = 18,
    /// The files with the records of streams that a snapshot needs beside it.
    SnapshotRecords = 19,
    /// What the protocol keeps beside the keyspaces. It follows the header of a sealed snapshot.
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

/// Everything a frame says about its payload, except where it lies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameHeader {
    pub kind: FrameKind,
    pub group: GroupId,
    /// Offset in the same file at which the frame's batch began.
    pub batch: u32,
    /// The log index that it is about.
    pub index: LogIndex,
    /// The term that it is about.
    pub term: Term,
}

impl FrameHeader {
    /// Index and term together.
    pub(crate) fn position(&self) -> LogPosition {
        LogPosition::new(self.term, self.index)
    }
}

/// What precedes a frame.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ChainState {
    /// The checksum of the frame before it; zero for one that follows none.
    pub(crate) chain: u64,
    /// How many terms and votes its segment holds already.
    pub(crate) states: u16,
}

/// A frame read back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskFrame<'a> {
    /// What it says of itself.
    pub head: FrameHeader,
    /// The checksum of the frame that it follows.
    pub chain: u64,
    /// Its own checksum.
    pub checksum: u64,
    /// How many terms and votes its segment held, itself included.
    pub states: u16,
    /// The payload, without padding.
    pub payload: &'a [u8],
    /// Offset of the frame after it.
    pub end: usize,
}

/// Why no frame could be read at an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameDecodeError {
    /// Nothing but zeros, or no bytes at all: nothing was written there.
    Blank,
    /// The bytes are not a frame written at this place.
    Corrupt,
    /// An intact frame of a kind or version that this release does not know.
    Unsupported { kind: u8, version: u8 },
}

/// The file that frames belong to: together with an offset, a frame's place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameCodec {
    cluster: ClusterId,
    class: u8,
    file: u64,
}

impl FrameCodec {
    /// The segment with this sequence number.
    #[must_use]
    pub const fn segment(cluster: ClusterId, sequence: u64) -> Self {
        Self { cluster, class: 1, file: sequence }
    }

    /// The snapshot at this index.
    #[must_use]
    pub fn snapshot(cluster: ClusterId, index: LogIndex) -> Self {
        Self { cluster, class: 2, file: index.get() }
    }

    /// A file of records. It is the same on all members, and in every cluster that is made from a backup of
    /// this one: so it is bound to its keyspace and first record alone.
    #[must_use]
    pub fn records(keyspace: KeyspaceId, first: Position) -> Self {
        Self { cluster: ClusterId::new(keyspace.get().into()), class: 4, file: first.get() }
    }

    /// The ring of acknowledged batches.
    #[must_use]
    pub(crate) fn ring(cluster: ClusterId) -> Self {
        Self { cluster, class: 3, file: 0 }
    }

    /// Appends a frame without a chain to `out`, to be written at `offset` of the file.
    ///
    /// # Panics
    /// When the payload is 4 GiB or more, or `offset` is no multiple of 8.
    pub fn encode(
        &self,
        out: &mut Vec<u8>,
        offset: u64,
        head: &FrameHeader,
        payload: impl FnOnce(&mut Vec<u8>),
    ) {
        self.encode_chained(out, offset, ChainState::default(), head, payload);
    }

    /// Appends a frame that follows others. Answers its own checksum.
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
        frame[14..16].copy_from_slice(&(previous.states + is_state).to_le_bytes());
        frame[16..20].copy_from_slice(&head.group.get().to_le_bytes());
        frame[20..24].copy_from_slice(&head.batch.to_le_bytes());
        frame[24..32].copy_from_slice(&head.index.get().to_le_bytes());
        frame[32..40].copy_from_slice(&head.term.get().to_le_bytes());
        frame[40..48].copy_from_slice(&previous.chain.to_le_bytes());
        let sum = checksum(self.seed(offset), &frame[8..]);
        frame[..8].copy_from_slice(&sum.to_le_bytes());
        sum
    }

    /// Reads the frame at the start of `bytes`, which lie at `offset` of the file. The frame's
    /// `end` is relative to `bytes`.
    ///
    /// # Errors
    /// When there is none.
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
            batch: u32_at(header, 20),
            index: LogIndex::new(u64_at(header, 24)),
            term: Term::new(u64_at(header, 32)),
        };
        let payload = &bytes[FRAME_HEADER_LEN..FRAME_HEADER_LEN + len];
        let states = u16::from_le_bytes([header[14], header[15]]);
        Ok(DiskFrame { head, chain: u64_at(header, 40), checksum: sum, states, payload, end })
    }

    /// How many bytes the frame takes whose first [`FRAME_HEADER_LEN`] bytes these are. Nothing is
    /// checked: only [`decode`](Self::decode) of that many bytes tells whether it is true.
    #[must_use]
    pub fn claimed_len(header: &[u8; FRAME_HEADER_LEN]) -> usize {
        framed_len(u32_at(header, 8) as usize)
    }

    /// Where the frame claims that its batch began, unchecked as in
    /// [`claimed_len`](Self::claimed_len).
    pub(crate) fn claimed_batch(header: &[u8; FRAME_HEADER_LEN]) -> u32 {
        u32_at(header, 20)
    }

    fn seed(&self, offset: u64) -> u64 {
        let mut location = [0; 17];
        location[0] = self.class;
        location[1..9].copy_from_slice(&self.file.to_le_bytes());
        location[9..].copy_from_slice(&offset.to_le_bytes());
        checksum(self.cluster.get(), &location)
    }
}

/// Bytes that a payload takes with header and padding.
pub(crate) fn framed_len(payload_len: usize) -> usize {
    (FRAME_HEADER_LEN + payload_len).next_multiple_of(ALIGNMENT)
}

/// Appends the canonical bytes of `value`: a payload writer for [`FrameCodec::encode`].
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
