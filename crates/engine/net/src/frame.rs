//! The wire format between members.
//!
//! A frame is a header of 20 bytes and a payload. All integers are little-endian:
//!
//! | bytes | field |
//! |---|---|
//! | 4 | length of the payload |
//! | 1 | version of this format |
//! | 1 | kind |
//! | 2 | topic: in a request, its type; in a hello or a welcome, whether reports follow |
//! | 4 | group |
//! | 8 | checksum of the payload, seeded with the eight bytes before |

use std::collections::VecDeque;
use std::io::IoSlice;

use synod_base::{Bytes, Encode, GroupId, checksum, checksum_of_parts};

pub(crate) const HEADER_BYTES: usize = 20;

/// The version of the frame format and of the handshake.
pub(crate) const VERSION: u8 = 1;

/// Exceeds every valid message: requests are limited to 8 MiB, and chunks and batches to less.
pub(crate) const PAYLOAD_BYTES_MAX: usize = 32 << 20;

/// The limit under pinned keys, where a peer may fill the buffer on purpose. An 8 MiB request fits
/// with its signatures, and no buffer grows beyond 16 MiB.
pub(crate) const UNTRUSTED_PAYLOAD_BYTES_MAX: usize = 15 << 20;

/// The length from which sharing is cheaper than copying. A shared part costs a slot in the
/// vectored write and a contended reference count.
const SHARED_BYTES_MIN: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum PeerFrameKind {
    Hello = 1,
    Welcome = 2,
    Message = 3,
    Request = 4,
    Response = 5,
    Report = 6,
}

impl PeerFrameKind {
    const ALL: [Self; 6] =
        [Self::Hello, Self::Welcome, Self::Message, Self::Request, Self::Response, Self::Report];
}

/// An outgoing frame, built from owned and shared byte ranges.
#[derive(Clone, Debug)]
pub struct PeerFrame {
    /// The first part starts with space for the header.
    parts: Vec<FramePart>,
    len: usize,
}

#[derive(Clone, Debug)]
enum FramePart {
    Owned(Vec<u8>),
    Shared(Bytes),
}

impl FramePart {
    fn bytes(&self) -> &[u8] {
        match self {
            Self::Owned(bytes) => bytes,
            Self::Shared(bytes) => bytes,
        }
    }
}

impl Default for PeerFrame {
    fn default() -> Self {
        Self::new()
    }
}

impl PeerFrame {
    /// Creates a frame with an empty payload.
    #[must_use]
    pub fn new() -> Self {
        let mut first = Vec::with_capacity(HEADER_BYTES + 108);
        first.resize(HEADER_BYTES, 0);
        Self { parts: vec![FramePart::Owned(first)], len: HEADER_BYTES }
    }

    /// Creates a frame whose payload is the canonical encoding of `value`.
    #[must_use]
    pub fn from_value(value: &impl Encode) -> Self {
        let mut frame = Self::new();
        frame.encode(value);
        frame
    }

    /// Appends the canonical bytes of `value`.
    pub fn encode(&mut self, value: &(impl Encode + ?Sized)) {
        self.append(|out| value.encode(out));
    }

    /// Appends `bytes` without a length prefix.
    pub fn extend_from_slice(&mut self, bytes: &[u8]) {
        self.append(|out| out.extend_from_slice(bytes));
    }

    /// Appends `bytes` without a length prefix. Large buffers are shared instead of copied.
    pub fn extend_shared(&mut self, bytes: &Bytes) {
        if bytes.len() < SHARED_BYTES_MIN {
            return self.extend_from_slice(bytes);
        }
        self.len += bytes.len();
        self.parts.push(FramePart::Shared(bytes.clone()));
    }

    /// Returns the size on the wire, including the header.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    fn append(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        if !matches!(self.parts.last(), Some(FramePart::Owned(_))) {
            self.parts.push(FramePart::Owned(Vec::new()));
        }
        let Some(FramePart::Owned(out)) = self.parts.last_mut() else {
            unreachable!("the last part is owned")
        };
        let before = out.len();
        write(out);
        self.len += out.len() - before;
    }

    /// Writes the header with the payload's length and checksum. Append nothing afterwards.
    pub(crate) fn seal(&mut self, kind: PeerFrameKind, topic: u16, group: GroupId) {
        let mut fields = [VERSION, kind as u8, 0, 0, 0, 0, 0, 0];
        fields[2..4].copy_from_slice(&topic.to_le_bytes());
        fields[4..].copy_from_slice(&group.get().to_le_bytes());
        let seed = u64::from_le_bytes(fields);
        let (first, others) = self.parts.split_first_mut().expect("a frame has a first part");
        let FramePart::Owned(first) = first else {
            unreachable!("the first part holds the header")
        };
        let (header, payload) = first.split_at_mut(HEADER_BYTES);
        let sum = if others.is_empty() {
            checksum(seed, payload)
        } else {
            let others = others.iter().map(FramePart::bytes);
            checksum_of_parts(seed, std::iter::once(&*payload).chain(others))
        };
        let len = u32::try_from(self.len - HEADER_BYTES).expect("frames stay below 4 GiB");
        header[..4].copy_from_slice(&len.to_le_bytes());
        header[4..12].copy_from_slice(&fields);
        header[12..].copy_from_slice(&sum.to_le_bytes());
    }

    /// Copies the frame into one buffer. Use it only for small, infrequent frames.
    pub(crate) fn into_vec(self) -> Vec<u8> {
        self.parts.iter().flat_map(FramePart::bytes).copied().collect()
    }
}

/// Fills `slices` from `frames`, skipping the first `written` bytes. Returns the number of slices
/// filled.
pub(crate) fn gather<'a>(
    frames: &'a VecDeque<PeerFrame>,
    written: usize,
    slices: &mut [IoSlice<'a>],
) -> usize {
    let mut skip = written;
    let parts = frames.iter().flat_map(|frame| &frame.parts).map(FramePart::bytes);
    let parts = parts.filter_map(|part| {
        let skipped = skip.min(part.len());
        skip -= skipped;
        Some(&part[skipped..]).filter(|rest| !rest.is_empty())
    });
    slices.iter_mut().zip(parts).map(|(slice, part)| *slice = IoSlice::new(part)).count()
}

/// The received bytes belong to another protocol or version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a frame of this protocol's version")]
pub(crate) struct WrongProtocolError;

/// Checks the version byte as soon as it arrives, because another protocol may send less than a
/// full header.
pub(crate) fn check_version(received: &[u8]) -> Result<(), WrongProtocolError> {
    if received.get(4).is_none_or(|version| *version == VERSION) {
        Ok(())
    } else {
        Err(WrongProtocolError)
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct PeerFrameHeader {
    pub(crate) len: usize,
    pub(crate) kind: PeerFrameKind,
    pub(crate) topic: u16,
    pub(crate) group: GroupId,
    seed: u64,
    checksum: u64,
}

impl PeerFrameHeader {
    /// Parses a header, and rejects a payload longer than `len_max`.
    pub(crate) fn parse(
        bytes: &[u8; HEADER_BYTES],
        payload_bytes_max: usize,
    ) -> Result<Self, &'static str> {
        let read_u32 = |offset: usize| {
            u32::from_le_bytes(bytes[offset..offset + 4].try_into().expect("four bytes"))
        };
        let read_u64 = |offset: usize| {
            u64::from_le_bytes(bytes[offset..offset + 8].try_into().expect("eight bytes"))
        };
        let kind = PeerFrameKind::ALL.into_iter().find(|kind| *kind as u8 == bytes[5]);
        let header = Self {
            len: read_u32(0) as usize,
            kind: kind.ok_or("unknown frame kind")?,
            topic: u16::from_le_bytes([bytes[6], bytes[7]]),
            group: GroupId::new(read_u32(8)),
            seed: read_u64(4),
            checksum: read_u64(12),
        };
        if header.len > payload_bytes_max { Err("frame is too long") } else { Ok(header) }
    }

    pub(crate) fn verify_checksum(&self, payload: &[u8]) -> Result<(), &'static str> {
        let is_intact = checksum(self.seed, payload) == self.checksum;
        if is_intact { Ok(()) } else { Err("frame checksum mismatch") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let mut frame = PeerFrame::new();
        frame.extend_from_slice(b"ab");
        frame.seal(PeerFrameKind::Request, 0x0102, GroupId::new(3));
        let bytes = frame.into_vec();
        assert_eq!(bytes[..12], [2, 0, 0, 0, 1, 4, 2, 1, 3, 0, 0, 0]);
        assert_eq!(bytes[12..20], checksum(0x0000_0003_0102_0401, b"ab").to_le_bytes());
        assert_eq!(&bytes[20..], b"ab");
    }

    #[test]
    fn shared_and_copied_parts_yield_same_bytes() {
        let large = Bytes::from(vec![7; SHARED_BYTES_MIN]);
        let (mut shared, mut copied) = (PeerFrame::new(), PeerFrame::new());
        for frame in [&mut shared, &mut copied] {
            frame.encode(&5_u64);
        }
        shared.extend_shared(&large);
        copied.extend_from_slice(&large);
        for frame in [&mut shared, &mut copied] {
            frame.extend_from_slice(b"end");
            frame.seal(PeerFrameKind::Message, 0, GroupId::new(1));
        }
        assert_eq!(shared.parts.len(), 3);
        let whole = copied.into_vec();
        assert_eq!((shared.len(), shared.clone().into_vec()), (whole.len(), whole.clone()));
        let frames = VecDeque::from([shared]);
        for written in [0, 1, 27, 28, 29, whole.len() - 3, whole.len() - 1] {
            let mut slices = [IoSlice::new(&[]); 8];
            let count = gather(&frames, written, &mut slices);
            let remaining: Vec<u8> =
                slices[..count].iter().flat_map(|s| s.iter()).copied().collect();
            assert_eq!(remaining, whole[written..], "from {written}");
        }
    }
}
