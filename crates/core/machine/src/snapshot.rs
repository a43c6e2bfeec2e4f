//! Snapshot files: their frames, how they are read back, and what identifies them.
//!
//! A file is a header, chunks of the state, and a trailer with the state's digest, each in a frame
//! whose checksum is bound to its place. The file as a whole has a checksum too, folded over the
//! frames: two members cut different files at one entry, and a transfer must not mix them.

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

const INVALID_CHUNK: &str = "a chunk that holds no state";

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
    /// The frame with this payload that follows `frames`, and where in the file it goes.
    pub(crate) fn encode_frame(
        &self,
        frames: &mut FrameTracker,
        kind: FrameKind,
        payload: &[u8],
    ) -> (u64, Vec<u8>) {
        let LogPosition { term, index } = self.position;
        let head = FrameHeader { kind, group: self.group, batch: 0, index, term };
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

/// A snapshot file as it is handed to others: what identifies it, and where its frames end, so
/// that it can be cut between them.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotFile {
    /// Its length counts the files of records, which follow the snapshot when it is handed on.
    pub(crate) meta: SnapshotMeta,
    pub(crate) frame_ends: Vec<u64>,
    pub(crate) records: Vec<RecordFile>,
    pub(crate) seal: Option<SnapshotSeal>,
}

impl SnapshotFile {
    /// What to read for the bytes from `offset` on, about `len` of them: a file, where to begin there, and how
    /// many bytes.
    pub(crate) fn locate(&self, offset: u64, len: u64) -> Option<(FileName, u64, u64)> {
        let snapshot_len = *self.frame_ends.last()?;
        if offset < snapshot_len {
            let len = self.whole_frames(offset, len)?;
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

    /// How many bytes from `offset` on make whole frames, about `len` and at least one frame.
    /// `None` unless a frame begins at `offset`.
    pub(crate) fn whole_frames(&self, offset: u64, len: u64) -> Option<u64> {
        let first = if offset == 0 {
            0
        } else {
            self.frame_ends.binary_search(&offset).ok()?.checked_add(1)?
        };
        let until = offset.saturating_add(len);
        let within = self.frame_ends[first..].partition_point(|end| *end <= until);
        let last = self.frame_ends.get(first + within.saturating_sub(1))?;
        Some(last - offset)
    }
}

/// What the frames of a file have added up to so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct FrameTracker {
    pub(crate) ends: Vec<u64>,
    pub(crate) checksum: u64,
    /// There from the annex on.
    sealer: Option<SealHasher>,
}

impl FrameTracker {
    /// Where the next frame begins.
    pub(crate) fn len(&self) -> u64 {
        self.ends.last().copied().unwrap_or(0)
    }

    /// A frame of these bytes follows.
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

    /// The file, when no frame follows.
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

/// A snapshot being read back, frame by frame, from the own disk or from another member.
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
    /// The state being rebuilt; `None` once it is whole, or when only the frames are checked.
    restore: Option<KeyspacesRestorer>,
    keyspaces: Option<Keyspaces>,
    /// For a file from a member that may lie: the digest that its seal must have, and its chunks. They are not
    /// looked into before the seal has proven them.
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
            restore: Some(KeyspacesRestorer::new(hold_limits)),
            keyspaces: None,
            unverified: None,
        }
    }

    /// With a digest, the reader takes only a snapshot whose seal has it.
    pub(crate) fn with_expected_seal(self, seal: Option<[u8; 32]>) -> Self {
        Self { unverified: seal.map(|digest| (digest, Vec::new())), ..self }
    }

    /// The reader checks the frames, and builds no state of them.
    pub(crate) fn without_state(self) -> Self {
        Self { restore: None, ..self }
    }

    /// Where the next frame begins.
    pub(crate) fn offset(&self) -> u64 {
        self.frames.len()
    }

    /// Takes the frame at the beginning of `bytes` and answers how long it is, or what is wrong
    /// with it.
    pub(crate) fn push(&mut self, bytes: &[u8]) -> Result<usize, &'static str> {
        let stream = FrameCodec::snapshot(self.cluster, self.index);
        let frame = match stream.decode(bytes, self.offset()) {
            Ok(frame) => frame,
            Err(FrameDecodeError::Blank | FrameDecodeError::Corrupt) => {
                return Err("no intact frame");
            }
            Err(FrameDecodeError::Unsupported { .. }) => {
                return Err("a frame that this release can't read");
            }
        };
        match (frame.head.kind, &self.header) {
            _ if self.is_complete => return Err("a frame behind the end"),
            (FrameKind::SnapshotHeader, None) => {
                let header: SnapshotHeader = decode(frame.payload)?;
                let identity = (header.cluster, header.group, header.position.index);
                if identity != (self.cluster, self.group, self.index) {
                    return Err("the header of another snapshot");
                }
                self.header = Some(header);
            }
            (FrameKind::SnapshotMetadata, Some(_)) if self.frames.ends.len() == 1 => {}
            // Only fast checksums name the files of records, so a seal could not cover them.
            (FrameKind::SnapshotRecords, Some(_))
                if self.chunks == 0 && self.frames.sealer.is_none() =>
            {
                self.records = decode::<RecordFileList>(frame.payload)?.0;
            }
            (FrameKind::SnapshotChunk, Some(_)) => {
                self.chunks += 1;
                match (&mut self.unverified, &mut self.restore) {
                    (Some((_, chunks)), _) => chunks.push(frame.payload.to_vec()),
                    (None, Some(restore)) => {
                        restore.push(frame.payload).map_err(|_| INVALID_CHUNK)?
                    }
                    (None, None) => {}
                }
            }
            (FrameKind::SnapshotTrailer, Some(_)) => self.on_trailer(decode(frame.payload)?)?,
            _ => return Err("a frame out of place"),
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
        if let Some(mut restore) = self.restore.take() {
            for chunk in verified {
                restore.push(&chunk).map_err(|_| INVALID_CHUNK)?;
            }
            let keyspaces = restore.finish().map_err(|_| "the state is not whole")?;
            if keyspaces.digest() != trailer.digest || keyspaces.applied_index() != self.index {
                return Err("the state does not match its digest");
            }
            self.keyspaces = Some(keyspaces);
        }
        self.is_complete = true;
        Ok(())
    }

    /// The chunks that have waited for the seal, if it is the expected one.
    fn take_verified_chunks(&mut self) -> Result<Vec<Vec<u8>>, &'static str> {
        let Some((expected, chunks)) = self.unverified.take() else { return Ok(Vec::new()) };
        let seal = self.frames.sealer.clone().map(SealHasher::finish);
        seal.filter(|seal| seal.digest == expected).map(|_| chunks).ok_or("another seal")
    }

    /// The files of records that belong to it.
    pub(crate) fn records(&self) -> &[RecordFile] {
        &self.records
    }

    /// Whether the trailer was read: nothing may follow.
    pub(crate) fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// The state, once the trailer was read, if one was built.
    pub(crate) fn take_state(&mut self) -> Option<Keyspaces> {
        self.keyspaces.take()
    }

    /// The file, once the trailer was read.
    pub(crate) fn into_file(self) -> Option<SnapshotFile> {
        let header = self.header.filter(|_| self.is_complete)?;
        Some(self.frames.into_file(header, self.records))
    }

    /// The state and the file, once the trailer was read.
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
            assert_eq!(file.whole_frames(offset, len), expect, "{len} bytes at {offset}");
        }
    }
}
