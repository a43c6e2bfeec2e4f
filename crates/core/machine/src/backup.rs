//! A snapshot taken out of its cluster: to be looked at, or to begin another cluster with.
//!
//! The file that a member cuts is bound to its cluster, so that it can't end up in another by
//! mistake. Here that is done on purpose: the state is read back, checked, and written anew for a
//! cluster with other members.

mod detached;
mod export;

use alloc::boxed::Box;
use alloc::string::{String, ToString};
use alloc::vec;
use alloc::vec::Vec;
use core::fmt;

use synod_base::{
    ClusterId, Decode, Digest, GroupId, HardState, KeyspaceId, LogPosition, Membership, Reader,
    SnapshotMeta, Term, encode_to_vec,
};
use synod_keyspace::{HoldLimits, KeyspaceStats, Keyspaces, SnapshotCursor};
use synod_wal::{DiskOp, FRAME_HEADER_LEN, FileName, FrameKind, Record, Wal};
use thiserror::Error as ThisError;

pub use self::detached::Detached;
use crate::format::{Format, Fresh};
use crate::frame::claimed_len;
use crate::options::Options;
use crate::records::{Fetch, RecordFile, Records, syncs};
use crate::snapshot::{Frames, SnapshotHeader, SnapshotReader, SnapshotTrailer};

/// Bytes of the first frame that say of which cluster and entry the snapshot is.
const NAMED_BY: usize = FRAME_HEADER_LEN + 8 + 8 + 4 + 16;

/// Clients of etcd save whole sectors, so zeros may follow a snapshot, but no sector of them.
const SECTOR: usize = 512;

/// Bytes of records that are copied at a time.
const COPIED_AT_ONCE: usize = 1 << 20;

/// Reads a part of the file: given an offset and a length, with fewer bytes only at the end.
type ReadPart<'a> = dyn FnMut(u64, usize) -> Result<Vec<u8>, BackupError> + 'a;

/// The state of a snapshot, and where it comes from.
pub struct Backup {
    read: Box<ReadPart<'static>>,
    /// The files of records, and where they begin.
    records: Vec<RecordFile>,
    records_at: u64,
    keyspaces: Keyspaces,
    cluster: ClusterId,
    position: LogPosition,
    membership: Membership,
    len: u64,
}

/// Why a file can't serve as a backup.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
#[non_exhaustive]
pub enum BackupError {
    /// The file is damaged, or none that a member has cut.
    #[error("it is no whole snapshot: {what} at byte {offset}")]
    Damaged {
        offset: u64,
        /// What is wrong there.
        what: &'static str,
    },
    #[error("it can't be read: {0}")]
    Unreadable(String),
}

impl Backup {
    /// Reads a snapshot file through `read`, which is given an offset and a length and answers with
    /// fewer bytes only at the end.
    ///
    /// # Errors
    /// When the file is damaged or can't be read.
    pub fn read<E: ToString>(
        mut read: impl FnMut(u64, usize) -> Result<Vec<u8>, E> + 'static,
    ) -> Result<Self, BackupError> {
        let mut read: Box<ReadPart<'static>> = Box::new(move |offset, len| {
            read(offset, len).map_err(|error| BackupError::Unreadable(error.to_string()))
        });
        let (cluster, mut reader) = reader(&mut read)?;
        while !reader.is_whole() {
            read_on(&mut reader, &mut read)?;
        }
        let records_at = reader.offset();
        let (keyspaces, file) = reader.finish().expect("it is whole");
        check_records(&mut read, &file.records, records_at)?;
        let rest = read(file.meta.len, SECTOR)?;
        if rest.len() >= SECTOR || rest.iter().any(|byte| *byte != 0) {
            return Err(BackupError::Damaged {
                offset: file.meta.len,
                what: "more than a snapshot",
            });
        }
        let SnapshotMeta { position, membership, len, .. } = file.meta;
        let records = file.records;
        Ok(Self { read, records, records_at, keyspaces, cluster, position, membership, len })
    }

    /// The cluster that it was cut in.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    #[must_use]
    pub fn position(&self) -> LogPosition {
        self.position
    }

    /// The members as of that entry.
    #[must_use]
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// The length of the file that it was read from; zero for the backup of a directory.
    #[must_use]
    pub fn file_len(&self) -> u64 {
        self.len
    }

    #[must_use]
    pub fn digest(&self) -> Digest {
        self.keyspaces.digest()
    }

    /// Its keyspaces, and how full each is.
    pub fn keyspaces(&self) -> impl Iterator<Item = (&str, KeyspaceStats)> {
        let stats = |id: KeyspaceId| self.keyspaces.stats(id).expect("a named one is there");
        self.keyspaces.names().map(move |(id, name)| (name, stats(id)))
    }

    /// Moves every keyspace on by so many revisions, so that nobody who saw the old cluster mistakes
    /// a new change for one that it has seen. What was before can't be read any more.
    pub fn skip_revisions(&mut self, by: u64) {
        self.keyspaces.skip_revisions(by);
    }

    /// Returns the state that the new cluster starts with. Every member must make the same changes.
    pub fn state_mut(&mut self) -> &mut Keyspaces {
        &mut self.keyspaces
    }

    /// What makes a data directory that a member of a new cluster starts from: lists of operations
    /// to be executed in order, or an error when the backup can't be read any more. Every member of the new cluster
    /// is given the same state.
    pub fn begin(
        self,
        options: impl Into<Options>,
        fresh: Fresh,
    ) -> impl Iterator<Item = Result<Vec<DiskOp>, BackupError>> {
        let options = &options.into();
        let Fresh { identity, membership } = &fresh;
        // No term of the old cluster means anything in the new one.
        let position = LogPosition::new(Term::new(1), self.position.index);
        let header = SnapshotHeader {
            cluster: identity.cluster,
            group: options.group,
            position,
            membership: membership.clone(),
        };
        let log = first_batch(options, position, &Format::new(fresh));
        let copy = copies(self.read, self.records.clone(), self.records_at);
        let chunk_bytes = options.snapshot_chunk_bytes;
        let state = Writing::new(self.keyspaces, header, self.records, chunk_bytes, log);
        copy.chain(state.map(Ok))
    }
}

impl fmt::Debug for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cluster, position, len, .. } = self;
        f.debug_struct("Backup")
            .field("cluster", cluster)
            .field("position", position)
            .field("len", len)
            .finish_non_exhaustive()
    }
}

/// The parts of the files of records, which follow each other from `at` on: file, where it goes there, and where it
/// is in the backup, and its length.
fn parts(files: Vec<RecordFile>, at: u64) -> impl Iterator<Item = (RecordFile, u64, u64, usize)> {
    let mut begin = at;
    files.into_iter().flat_map(move |file| {
        let from = begin;
        begin += file.len;
        (0..file.len).step_by(COPIED_AT_ONCE).map(move |offset| {
            let left = usize::try_from(file.len - offset).unwrap_or(usize::MAX);
            (file, offset, from + offset, left.min(COPIED_AT_ONCE))
        })
    })
}

fn check_records(
    read: &mut ReadPart<'_>,
    files: &[RecordFile],
    at: u64,
) -> Result<(), BackupError> {
    let mut fetch = Fetch::new(files.to_vec());
    for (_, _, offset, len) in parts(files.to_vec(), at) {
        let damaged = |what| BackupError::Damaged { offset, what };
        fetch.skip(&Records::default());
        let bytes = read(offset, len)?;
        if bytes.len() < len {
            return Err(damaged("the file ends too early"));
        }
        fetch.push(&bytes).map_err(damaged)?;
    }
    Ok(())
}

/// Copies the files of records. They are the same in every cluster.
fn copies(
    mut read: Box<ReadPart<'static>>,
    files: Vec<RecordFile>,
    at: u64,
) -> impl Iterator<Item = Result<Vec<DiskOp>, BackupError>> {
    parts(files, at).map(move |(file, offset, from, len)| {
        let bytes = read(from, len)?;
        Ok(vec![DiskOp::Write { file: file.name(), offset, bytes }])
    })
}

/// The files of records that a snapshot file needs beside it, and how much of each, in their order: a backup is the
/// snapshot with these behind it. `read` reads the snapshot, as in [`Backup::read`].
///
/// # Errors
/// When the file is damaged or can't be read.
pub fn snapshot_records<E: ToString>(
    mut read: impl FnMut(u64, usize) -> Result<Vec<u8>, E>,
) -> Result<Vec<(FileName, u64)>, BackupError> {
    let mut read =
        |offset, len| read(offset, len).map_err(|error| BackupError::Unreadable(error.to_string()));
    let (_, mut reader) = reader(&mut read)?;
    // They are named in the second frame, if anywhere.
    for _ in 0..2 {
        read_on(&mut reader, &mut read)?;
    }
    Ok(reader.records().iter().map(|file| (file.name(), file.len)).collect())
}

/// A reader of the snapshot, and the cluster that its first bytes name.
fn reader(read: &mut ReadPart<'_>) -> Result<(ClusterId, SnapshotReader), BackupError> {
    let (cluster, group, position) = named(&read(0, NAMED_BY)?)
        .ok_or(BackupError::Damaged { offset: 0, what: "no snapshot's header" })?;
    Ok((cluster, SnapshotReader::new(cluster, group, position.index, HoldLimits::default())))
}

/// Reads the next frame.
fn read_on(reader: &mut SnapshotReader, read: &mut ReadPart<'_>) -> Result<(), BackupError> {
    let offset = reader.offset();
    let damaged = |what| BackupError::Damaged { offset, what };
    let len = claimed_len(&read(offset, FRAME_HEADER_LEN)?);
    let len = len.ok_or(damaged("the file ends too early"))?;
    reader.push(&read(offset, len)?).map_err(damaged)?;
    Ok(())
}

/// The beginning of a log that goes on from a snapshot at `position`. It comes after the snapshot,
/// and the format file before it.
fn first_batch(options: &Options, position: LogPosition, format: &Format) -> Vec<DiskOp> {
    let mut wal = Wal::new(synod_wal::Config {
        cluster: format.identity.cluster,
        group: options.group,
        segment_bytes: options.segment_bytes,
    });
    wal.precede(format.ops());
    let LogPosition { index, term } = position;
    wal.append(Record::HardState(HardState { term, vote: None }));
    wal.append(Record::Last(position));
    wal.append(Record::SnapshotMarker { index, term });
    wal.next_batch().expect("something was appended").ops
}

/// Cluster, group and last entry as the first frame says; its checksum can't be judged before.
fn named(bytes: &[u8]) -> Option<(ClusterId, GroupId, LogPosition)> {
    let mut header = Reader::new(bytes.get(FRAME_HEADER_LEN + 8..)?);
    let cluster = ClusterId::decode(&mut header).ok()?;
    let group = GroupId::decode(&mut header).ok()?;
    Some((cluster, group, LogPosition::decode(&mut header).ok()?))
}

/// A snapshot being written for another cluster.
struct Writing {
    keyspaces: Keyspaces,
    cursor: SnapshotCursor,
    header: SnapshotHeader,
    records: Vec<RecordFile>,
    frames: Frames,
    chunk_bytes: usize,
    chunks: u64,
    /// What follows the snapshot; `None` once everything is written.
    log: Option<Vec<DiskOp>>,
}

impl Writing {
    fn new(
        mut keyspaces: Keyspaces,
        header: SnapshotHeader,
        records: Vec<RecordFile>,
        chunk_bytes: usize,
        log: Vec<DiskOp>,
    ) -> Self {
        let cursor = keyspaces.start_snapshot();
        let frames = Frames::default();
        let log = Some(log);
        Self { keyspaces, cursor, header, records, frames, chunk_bytes, chunks: 0, log }
    }

    fn write(&mut self, kind: FrameKind, payload: &[u8]) -> DiskOp {
        let file = FileName::SnapshotDraft(self.header.position.index);
        let (offset, bytes) = self.header.frame(&mut self.frames, kind, payload);
        DiskOp::Write { file, offset, bytes }
    }
}

impl Iterator for Writing {
    type Item = Vec<DiskOp>;

    fn next(&mut self) -> Option<Vec<DiskOp>> {
        self.log.as_ref()?;
        let index = self.header.position.index;
        let (from, to) = (FileName::SnapshotDraft(index), FileName::Snapshot(index));
        if self.frames.len() == 0 {
            let header = encode_to_vec(&self.header);
            let create = DiskOp::Create { file: from, len: 0 };
            let mut ops = vec![create, self.write(FrameKind::SnapshotHeader, &header)];
            if !self.records.is_empty() {
                let records = encode_to_vec(&self.records);
                ops.push(self.write(FrameKind::SnapshotRecords, &records));
            }
            return Some(ops);
        }
        let chunk = self.keyspaces.next_chunk(&mut self.cursor, self.chunk_bytes);
        if let Some(chunk) = chunk.expect("nothing else happens to the state") {
            self.chunks += 1;
            return Some(vec![self.write(FrameKind::SnapshotChunk, &chunk)]);
        }
        let trailer = SnapshotTrailer { chunks: self.chunks, digest: self.cursor.digest() };
        let write = self.write(FrameKind::SnapshotTrailer, &encode_to_vec(&trailer));
        let mut ops = vec![write, DiskOp::Sync { file: from }];
        ops.extend(syncs(self.records.iter().map(RecordFile::name)));
        ops.extend([DiskOp::Rename { from, to }, DiskOp::SyncDirectory]);
        ops.extend(self.log.take()?);
        Some(ops)
    }
}
