//! The snapshot file format and its reader.
//!
//! A file is a header, chunks of the state, and a trailer with the state's digest. Each is a frame
//! whose checksum covers its offset. The whole file also has a running checksum, because two
//! members write different files for the same entry, and a transfer must not mix them.

use alloc::vec::Vec;

use synod_base::{
    ClusterId, Decode, DecodeError, Digest, Encode, GroupId, LogIndex, LogPosition, Membership,
    Reader, SnapshotMeta, checksum, decode_all, encode_to_vec,
};
use synod_keyspace::{HoldLimits, Keyspaces, KeyspacesRestorer};
use synod_wal::{FileName, FrameCodec, FrameDecodeError, FrameHeader, FrameKind};

use crate::records::{RecordFile, RecordFileList};
use crate::seal::{SealHasher, SnapshotSeal};

const MAGIC: [u8; 8] = *b"SYNODSNP";

const INVALID_CHUNK: &str = "invalid state chunk";

/// The first frame's payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SnapshotHeader {
    pub(crate) cluster: ClusterId,
    pub(crate) group: GroupId,
    /// The last entry in the state.
    pub(crate) position: LogPosition,
    /// The members as of that entry.
    pub(crate) membership: Membership,
}

impl SnapshotHeader {
    /// Encodes the next frame and adds it to `frames`. Returns its offset and bytes.
    pub(crate) fn encode_frame(
        &self,
        frames: &mut FrameTracker,
        kind: FrameKind,
        payload: &[u8],
    ) -> (u64, Vec<u8>) {
        let LogPosition { term, index } = self.position;
        let head = FrameHeader { kind, group: self.group, batch_start: 0, index, term };
        let mut bytes = Vec::with_capacity(payload.len() + 64);
        let offset = frames.len();
        FrameCodec::snapshot(self.cluster, index)
            .encode(&mut bytes, offset, &head, |out| out.extend_from_slice(payload));
        frames.add(&bytes);
        frames.seal(self, kind, payload);
        (offset, bytes)
    }
}

impl Encode for SnapshotHeader {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&MAGIC);
        self.cluster.encode(out);
        self.group.encode(out);
        self.position.encode(out);
        self.membership.encode(out);
    }
}

impl Decode for SnapshotHeader {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let start = input.clone();
        if input.array()? != MAGIC {
            return Err(start.error("the magic of a snapshot"));
        }
        Ok(Self {
            cluster: ClusterId::decode(input)?,
            group: GroupId::decode(input)?,
            position: LogPosition::decode(input)?,
            membership: Membership::decode(input)?,
        })
    }
}

/// The last frame's payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SnapshotTrailer {
    pub(crate) chunks: u64,
    /// The digest of the whole state.
    pub(crate) digest: Digest,
}

impl Encode for SnapshotTrailer {
    fn encode(&self, out: &mut Vec<u8>) {
        self.chunks.encode(out);
        self.digest.encode(out);
    }
}

impl Decode for SnapshotTrailer {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { chunks: u64::decode(input)?, digest: Digest::decode(input)? })
    }
}

/// The metadata needed to send a snapshot: its identity, and the frame boundaries at which it can
/// be split.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotFile {
    /// `meta.len` includes the record files, which follow the snapshot in a transfer.
    pub(crate) meta: SnapshotMeta,
    pub(crate) frame_ends: Vec<u64>,
    pub(crate) records: Vec<RecordFile>,
    pub(crate) seal: Option<SnapshotSeal>,
}

impl SnapshotFile {
    /// Maps about `len` bytes at a transfer `offset` to a file, an offset in it, and a length.
    pub(crate) fn locate(&self, offset: u64, len: u64) -> Option<(FileName, u64, u64)> {
        let snapshot_len = *self.frame_ends.last()?;
        if offset < snapshot_len {
            let len = self.whole_frames_len(offset, len)?;
            return Some((FileName::Snapshot(self.meta.position.index), offset, len));
        }
        let mut file_offset = offset - snapshot_len;
        for file in &self.records {
            if file_offset < file.len {
                return Some((file.name(), file_offset, len.min(file.len - file_offset)));
            }
            file_offset -= file.len;
        }
        None
    }

    /// Returns the length of the whole frames at `offset` that fit in `len`, but at least one
    /// frame. Returns `None` if no frame starts at `offset`.
    pub(crate) fn whole_frames_len(&self, offset: u64, len: u64) -> Option<u64> {
        let first = if offset == 0 {
            0
        } else {
            self.frame_ends.binary_search(&offset).ok()?.checked_add(1)?
        };
        let end_max = offset.saturating_add(len);
        let frames_that_fit = self.frame_ends[first..].partition_point(|end| *end <= end_max);
        let last = self.frame_ends.get(first + frames_that_fit.saturating_sub(1))?;
        Some(last - offset)
    }
}

/// The boundaries and running checksums of the frames so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct FrameTracker {
    pub(crate) ends: Vec<u64>,
    pub(crate) checksum: u64,
    /// Set from the metadata frame on.
    sealer: Option<SealHasher>,
}

impl FrameTracker {
    /// Returns the offset of the next frame.
    pub(crate) fn len(&self) -> u64 {
        self.ends.last().copied().unwrap_or(0)
    }

    /// Accounts for the next frame.
    pub(crate) fn add(&mut self, bytes: &[u8]) {
        self.checksum = checksum(self.checksum, bytes);
        self.ends.push(self.len() + bytes.len() as u64);
    }

    /// Adds a frame's payload to the seal, if the snapshot has one.
    fn seal(&mut self, header: &SnapshotHeader, kind: FrameKind, payload: &[u8]) {
        match (kind, &mut self.sealer) {
            (FrameKind::SnapshotMetadata, _) => {
                self.sealer = Some(SealHasher::new(&encode_to_vec(header), payload));
            }
            (FrameKind::SnapshotChunk, Some(sealer)) => sealer.add_chunk(payload),
            _ => {}
        }
    }

    /// Returns the file's metadata after the last frame.
    pub(crate) fn into_file(
        self,
        header: SnapshotHeader,
        records: Vec<RecordFile>,
    ) -> SnapshotFile {
        let SnapshotHeader { position, membership, .. } = header;
        let len = self.len() + records.iter().map(|file| file.len).sum::<u64>();
        let meta = SnapshotMeta { position, membership, len, checksum: self.checksum };
        SnapshotFile {
            meta,
            frame_ends: self.ends,
            records,
            seal: self.sealer.map(SealHasher::finish),
        }
    }
}

/// Reads a snapshot frame by frame, from the local disk or from another member.
#[derive(Debug)]
pub(crate) struct SnapshotReader {
    cluster: ClusterId,
    group: GroupId,
    index: LogIndex,
    frames: FrameTracker,
    header: Option<SnapshotHeader>,
    records: Vec<RecordFile>,
    chunks: u64,
    /// Whether the trailer was read.
    is_complete: bool,
    /// The state being rebuilt; `None` once it is complete, or when only the frames are checked.
    restorer: Option<KeyspacesRestorer>,
    keyspaces: Option<Keyspaces>,
    /// For an untrusted sender: the expected seal digest, and the buffered chunks. They are not
    /// decoded until the seal is verified.
    unverified: Option<([u8; 32], Vec<Vec<u8>>)>,
}

impl SnapshotReader {
    pub(crate) fn new(
        cluster: ClusterId,
        group: GroupId,
        index: LogIndex,
        hold_limits: HoldLimits,
    ) -> Self {
        Self {
            cluster,
            group,
            index,
            frames: FrameTracker::default(),
            header: None,
            records: Vec::new(),
            chunks: 0,
            is_complete: false,
            restorer: Some(KeyspacesRestorer::new(hold_limits)),
            keyspaces: None,
            unverified: None,
        }
    }

    /// Requires the snapshot's seal to match this digest, if given.
    pub(crate) fn with_expected_seal(self, seal: Option<[u8; 32]>) -> Self {
        Self { unverified: seal.map(|digest| (digest, Vec::new())), ..self }
    }

    /// Only verifies the frames, without rebuilding the state.
    pub(crate) fn without_state(self) -> Self {
        Self { restorer: None, ..self }
    }

    /// Returns the offset of the next frame.
    pub(crate) fn offset(&self) -> u64 {
        self.frames.len()
    }

    /// Consumes the frame at the start of `bytes`, and returns its length.
    pub(crate) fn push(&mut self, bytes: &[u8]) -> Result<usize, &'static str> {
        let codec = FrameCodec::snapshot(self.cluster, self.index);
        let frame = match codec.decode(bytes, self.offset()) {
            Ok(frame) => frame,
            Err(FrameDecodeError::Blank | FrameDecodeError::Corrupt) => {
                return Err("no intact frame");
            }
            Err(FrameDecodeError::Unsupported { .. }) => {
                return Err("a frame that this release can't read");
            }
        };
        match (frame.head.kind, &self.header) {
            _ if self.is_complete => return Err("a frame after the trailer"),
            (FrameKind::SnapshotHeader, None) => {
                let header: SnapshotHeader = decode(frame.payload)?;
                let identity = (header.cluster, header.group, header.position.index);
                if identity != (self.cluster, self.group, self.index) {
                    return Err("the header of another snapshot");
                }
                self.header = Some(header);
            }
            (FrameKind::SnapshotMetadata, Some(_)) if self.frames.ends.len() == 1 => {}
            // Record files have only non-cryptographic checksums, so a seal cannot cover them.
            (FrameKind::SnapshotRecords, Some(_))
                if self.chunks == 0 && self.frames.sealer.is_none() =>
            {
                self.records = decode::<RecordFileList>(frame.payload)?.0;
            }
            (FrameKind::SnapshotChunk, Some(_)) => {
                self.chunks += 1;
                match (&mut self.unverified, &mut self.restorer) {
                    (Some((_, chunks)), _) => chunks.push(frame.payload.to_vec()),
                    (None, Some(restorer)) => {
                        restorer.push(frame.payload).map_err(|_| INVALID_CHUNK)?;
                    }
                    (None, None) => {}
                }
            }
            (FrameKind::SnapshotTrailer, Some(_)) => self.on_trailer(decode(frame.payload)?)?,
            _ => return Err("unexpected frame"),
        }
        if let Some(header) = &self.header {
            self.frames.seal(header, frame.head.kind, frame.payload);
        }
        let end = frame.end;
        self.frames.add(&bytes[..end]);
        Ok(end)
    }

    fn on_trailer(&mut self, trailer: SnapshotTrailer) -> Result<(), &'static str> {
        let verified = self.take_verified_chunks()?;
        if trailer.chunks != self.chunks {
            return Err("chunks are missing");
        }
        if let Some(mut restorer) = self.restorer.take() {
            for chunk in verified {
                restorer.push(&chunk).map_err(|_| INVALID_CHUNK)?;
            }
            let keyspaces = restorer.finish().map_err(|_| "the state is incomplete")?;
            if keyspaces.digest() != trailer.digest || keyspaces.applied_index() != self.index {
                return Err("the state does not match its digest");
            }
            self.keyspaces = Some(keyspaces);
        }
        self.is_complete = true;
        Ok(())
    }

    /// Verifies the seal and returns the buffered chunks.
    fn take_verified_chunks(&mut self) -> Result<Vec<Vec<u8>>, &'static str> {
        let Some((expected, chunks)) = self.unverified.take() else { return Ok(Vec::new()) };
        let seal = self.frames.sealer.clone().map(SealHasher::finish);
        seal.filter(|seal| seal.digest == expected).map(|_| chunks).ok_or("seal mismatch")
    }

    /// Returns the record files that the snapshot lists.
    pub(crate) fn records(&self) -> &[RecordFile] {
        &self.records
    }

    /// Returns whether the trailer was read. No frame may follow it.
    pub(crate) fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Takes the rebuilt state, if any, once the trailer was read.
    pub(crate) fn take_state(&mut self) -> Option<Keyspaces> {
        self.keyspaces.take()
    }

    /// Returns the file's metadata, once the trailer was read.
    pub(crate) fn into_file(self) -> Option<SnapshotFile> {
        let header = self.header.filter(|_| self.is_complete)?;
        Some(self.frames.into_file(header, self.records))
    }

    /// Returns the state and the file's metadata, once the trailer was read.
    pub(crate) fn finish(mut self) -> Option<(Keyspaces, SnapshotFile)> {
        Some((self.take_state()?, self.into_file()?))
    }
}

fn decode<T: Decode>(payload: &[u8]) -> Result<T, &'static str> {
    decode_all(payload).map_err(|error| error.expected)
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use synod_base::{MemberId, Term};

    use super::*;

    #[test]
    fn golden_bytes() {
        let header = SnapshotHeader {
            cluster: ClusterId::new(1),
            group: GroupId::new(2),
            position: LogPosition::new(Term::new(4), LogIndex::new(3)),
            membership: Membership::new([MemberId::new(7)]),
        };
        #[rustfmt::skip]
        let golden = [
            b'S', b'Y', b'N', b'O', b'D', b'S', b'N', b'P',
            1, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, // cluster, group
            4, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, // term, index
            1, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, // membership
        ];
        assert_eq!(encode_to_vec(&header), golden);
        assert_eq!(decode_all(&golden), Ok(header));

        let trailer = SnapshotTrailer { chunks: 5, digest: Digest::default() };
        let mut golden = vec![5, 0, 0, 0, 0, 0, 0, 0];
        golden.resize(24, 0);
        assert_eq!(encode_to_vec(&trailer), golden);
        assert_eq!(decode_all(&golden), Ok(trailer));
    }

    #[test]
    fn splits_only_at_frame_boundaries() {
        let mut frames = FrameTracker::default();
        for len in [40, 100, 60] {
            frames.add(&vec![0; len]);
        }
        let header = SnapshotHeader {
            cluster: ClusterId::new(1),
            group: GroupId::new(1),
            position: LogPosition::ZERO,
            membership: Membership::default(),
        };
        let file = frames.into_file(header, Vec::new());
        assert_eq!(file.meta.len, 200);
        for (offset, len, expect) in [
            (0, 10, Some(40)),
            (0, 140, Some(140)),
            (0, 199, Some(140)),
            (0, 1000, Some(200)),
            (40, 1, Some(100)),
            (140, u64::MAX, Some(60)),
            (41, 10, None),
            (200, 10, None),
            (u64::MAX, 10, None),
        ] {
            assert_eq!(file.whole_frames_len(offset, len), expect, "{len} bytes at {offset}");
        }
    }
}
