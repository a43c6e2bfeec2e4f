//! Backups: snapshots that are read outside their cluster, for inspection or to bootstrap a new
//! cluster.
//!
//! A snapshot file is bound to its cluster, so that another cluster cannot use it by mistake.
//! Restoring therefore reads and verifies the state, then rewrites it with the new cluster's id and
//! members.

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
use synod_wal::{DiskOp, FRAME_HEADER_LEN, FileName, FrameKind, Wal, WalRecord};
use thiserror::Error as ThisError;

pub use self::detached::DetachedState;
use crate::format::{BootstrapConfig, FormatFile};
use crate::frame::claimed_len;
use crate::options::MachineOptions;
use crate::records::{RecordFile, RecordFileVerifier, RecordStore, sync_ops};
use crate::snapshot::{FrameTracker, SnapshotHeader, SnapshotReader, SnapshotTrailer};

/// Length of the first frame's prefix that holds the cluster, group and log position.
const IDENTITY_PREFIX_LEN: usize = FRAME_HEADER_LEN + 8 + 8 + 4 + 16;

/// etcd clients save whole sectors, so less than a sector of zero padding may follow a snapshot.
const SECTOR_LEN: usize = 512;

const COPY_CHUNK_BYTES: usize = 1 << 20;

/// Reads from the backup, given an offset and a length. Returns fewer bytes only at the end.
type ReadAtFn<'a> = dyn FnMut(u64, usize) -> Result<Vec<u8>, BackupError> + 'a;

/// A verified snapshot, with its record files and the identity of its source cluster.
pub struct Backup {
    read: Box<ReadAtFn<'static>>,
    /// The record files, stored consecutively from `records_offset`.
    records: Vec<RecordFile>,
    records_offset: u64,
    keyspaces: Keyspaces,
    cluster: ClusterId,
    position: LogPosition,
    membership: Membership,
    len: u64,
}

/// An error from reading a backup.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
#[non_exhaustive]
pub enum BackupError {
    /// The file is corrupt, or is not a snapshot.
    #[error("it is not a valid snapshot: {reason} at byte {offset}")]
    Corrupt { offset: u64, reason: &'static str },
    #[error("it can't be read: {0}")]
    Unreadable(String),
}

impl Backup {
    /// Reads and verifies a backup through `read`, which takes an offset and a length, and returns
    /// fewer bytes only at the end.
    ///
    /// # Errors
    /// Fails if the file is corrupt or unreadable.
    pub fn read<E: ToString>(
        mut read: impl FnMut(u64, usize) -> Result<Vec<u8>, E> + 'static,
    ) -> Result<Self, BackupError> {
        let mut read: Box<ReadAtFn<'static>> = Box::new(move |offset, len| {
            read(offset, len).map_err(|error| BackupError::Unreadable(error.to_string()))
        });
        let (cluster, mut reader) = open_snapshot(&mut read)?;
        while !reader.is_complete() {
            read_frame(&mut reader, &mut read)?;
        }
        let records_offset = reader.offset();
        let (keyspaces, file) = reader.finish().expect("the trailer was read");
        check_records(&mut read, &file.records, records_offset)?;
        let rest = read(file.meta.len, SECTOR_LEN)?;
        if rest.len() >= SECTOR_LEN || rest.iter().any(|byte| *byte != 0) {
            return Err(BackupError::Corrupt { offset: file.meta.len, reason: "trailing data" });
        }
        let SnapshotMeta { position, membership, len, .. } = file.meta;
        let records = file.records;
        Ok(Self { read, records, records_offset, keyspaces, cluster, position, membership, len })
    }

    /// Returns the id of the source cluster.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    #[must_use]
    pub fn position(&self) -> LogPosition {
        self.position
    }

    /// Returns the membership at [`position`](Self::position).
    #[must_use]
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Returns the length of the source file, or zero for a backup of a directory.
    #[must_use]
    pub fn file_len(&self) -> u64 {
        self.len
    }

    #[must_use]
    pub fn digest(&self) -> Digest {
        self.keyspaces.digest()
    }

    /// Returns the name and statistics of each keyspace.
    pub fn keyspaces(&self) -> impl Iterator<Item = (&str, KeyspaceStats)> {
        let stats = |id: KeyspaceId| self.keyspaces.stats(id).expect("a listed keyspace exists");
        self.keyspaces.names().map(move |(id, name)| (name, stats(id)))
    }

    /// Advances every keyspace by `count` revisions, so that clients of the old cluster cannot
    /// mistake a new change for one they have seen. Earlier revisions become unreadable.
    pub fn skip_revisions(&mut self, count: u64) {
        self.keyspaces.skip_revisions(count);
    }

    /// Returns the state that the new cluster starts with. Every member must make the same changes.
    pub fn state_mut(&mut self) -> &mut Keyspaces {
        &mut self.keyspaces
    }

    /// Returns batches of disk operations that, run in order, create the data directory of a new
    /// cluster's member. Yields an error if the backup becomes unreadable. Every member must be
    /// restored from the same state.
    pub fn into_restore_ops(
        self,
        options: impl Into<MachineOptions>,
        bootstrap: BootstrapConfig,
    ) -> impl Iterator<Item = Result<Vec<DiskOp>, BackupError>> {
        let options = &options.into();
        let BootstrapConfig { identity, membership } = &bootstrap;
        // The old cluster's terms are meaningless in the new one.
        let position = LogPosition::new(Term::new(1), self.position.index);
        let header = SnapshotHeader {
            cluster: identity.cluster,
            group: options.group,
            position,
            membership: membership.clone(),
        };
        let log_ops = first_batch(options, position, &FormatFile::new(bootstrap));
        let record_ops = copy_records(self.read, self.records.clone(), self.records_offset);
        let chunk_bytes = options.snapshot_chunk_bytes;
        let snapshot_ops =
            BackupWriter::new(self.keyspaces, header, self.records, chunk_bytes, log_ops);
        record_ops.chain(snapshot_ops.map(Ok))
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

/// Splits the record files into chunks of `(file, offset in the file, offset in the backup,
/// length)`.
fn record_chunks(
    files: Vec<RecordFile>,
    records_offset: u64,
) -> impl Iterator<Item = (RecordFile, u64, u64, usize)> {
    let mut next_start = records_offset;
    files.into_iter().flat_map(move |file| {
        let from = next_start;
        next_start += file.len;
        (0..file.len).step_by(COPY_CHUNK_BYTES).map(move |offset| {
            let remaining = usize::try_from(file.len - offset).unwrap_or(usize::MAX);
            (file, offset, from + offset, remaining.min(COPY_CHUNK_BYTES))
        })
    })
}

fn check_records(
    read: &mut ReadAtFn<'_>,
    files: &[RecordFile],
    records_offset: u64,
) -> Result<(), BackupError> {
    let mut verifier = RecordFileVerifier::new(files.to_vec());
    for (_, _, offset, len) in record_chunks(files.to_vec(), records_offset) {
        let corrupt = |reason| BackupError::Corrupt { offset, reason };
        verifier.skip_local_bytes(&RecordStore::default());
        let bytes = read(offset, len)?;
        if bytes.len() < len {
            return Err(corrupt("the file ends too early"));
        }
        verifier.push(&bytes).map_err(corrupt)?;
    }
    Ok(())
}

/// Copies the record files unchanged, since they are not bound to a cluster.
fn copy_records(
    mut read: Box<ReadAtFn<'static>>,
    files: Vec<RecordFile>,
    records_offset: u64,
) -> impl Iterator<Item = Result<Vec<DiskOp>, BackupError>> {
    record_chunks(files, records_offset).map(move |(file, offset, from, len)| {
        let bytes = read(from, len)?;
        Ok(vec![DiskOp::Write { file: file.name(), offset, bytes }])
    })
}

/// Returns the names and lengths of the record files that a snapshot references. A backup is the
/// snapshot followed by these files, in this order. `read` is as in [`Backup::read`].
///
/// # Errors
/// Fails if the snapshot is corrupt or unreadable.
pub fn snapshot_records<E: ToString>(
    mut read: impl FnMut(u64, usize) -> Result<Vec<u8>, E>,
) -> Result<Vec<(FileName, u64)>, BackupError> {
    let mut read =
        |offset, len| read(offset, len).map_err(|error| BackupError::Unreadable(error.to_string()));
    let (_, mut reader) = open_snapshot(&mut read)?;
    // The record files, if any, are listed in the second frame.
    for _ in 0..2 {
        read_frame(&mut reader, &mut read)?;
    }
    Ok(reader.records().iter().map(|file| (file.name(), file.len)).collect())
}

/// Returns the cluster id from the snapshot's header, and a reader for the snapshot.
fn open_snapshot(read: &mut ReadAtFn<'_>) -> Result<(ClusterId, SnapshotReader), BackupError> {
    let (cluster, group, position) = peek_identity(&read(0, IDENTITY_PREFIX_LEN)?)
        .ok_or(BackupError::Corrupt { offset: 0, reason: "no snapshot header" })?;
    Ok((cluster, SnapshotReader::new(cluster, group, position.index, HoldLimits::default())))
}

fn read_frame(reader: &mut SnapshotReader, read: &mut ReadAtFn<'_>) -> Result<(), BackupError> {
    let offset = reader.offset();
    let corrupt = |reason| BackupError::Corrupt { offset, reason };
    let len = claimed_len(&read(offset, FRAME_HEADER_LEN)?);
    let len = len.ok_or(corrupt("the file ends too early"))?;
    reader.push(&read(offset, len)?).map_err(corrupt)?;
    Ok(())
}

/// Returns the operations that write the format file, and then a log that continues from a snapshot
/// at `position`. They must run after the snapshot is written.
fn first_batch(
    options: &MachineOptions,
    position: LogPosition,
    format: &FormatFile,
) -> Vec<DiskOp> {
    let mut wal = Wal::new(synod_wal::WalConfig {
        cluster: format.identity.cluster,
        group: options.group,
        segment_bytes: options.segment_bytes,
    });
    wal.enqueue(format.ops());
    let LogPosition { index, term } = position;
    wal.append(WalRecord::HardState(HardState { term, vote: None }));
    wal.append(WalRecord::Last(position));
    wal.append(WalRecord::SnapshotMarker { index, term });
    wal.next_batch().expect("something was appended").ops
}

/// Parses the cluster, group and position from the unverified first frame. Its checksum cannot be
/// checked without them.
fn peek_identity(bytes: &[u8]) -> Option<(ClusterId, GroupId, LogPosition)> {
    let mut header = Reader::new(bytes.get(FRAME_HEADER_LEN + 8..)?);
    let cluster = ClusterId::decode(&mut header).ok()?;
    let group = GroupId::decode(&mut header).ok()?;
    Some((cluster, group, LogPosition::decode(&mut header).ok()?))
}

/// Encodes a backup's state as a snapshot, yielding batches of disk operations.
struct BackupWriter {
    keyspaces: Keyspaces,
    cursor: SnapshotCursor,
    header: SnapshotHeader,
    records: Vec<RecordFile>,
    frames: FrameTracker,
    chunk_bytes: usize,
    chunks: u64,
    /// The operations to run after the snapshot; `None` once everything is written.
    log_ops: Option<Vec<DiskOp>>,
}

impl BackupWriter {
    fn new(
        mut keyspaces: Keyspaces,
        header: SnapshotHeader,
        records: Vec<RecordFile>,
        chunk_bytes: usize,
        log_ops: Vec<DiskOp>,
    ) -> Self {
        let cursor = keyspaces.start_snapshot();
        let frames = FrameTracker::default();
        let log_ops = Some(log_ops);
        Self { keyspaces, cursor, header, records, frames, chunk_bytes, chunks: 0, log_ops }
    }

    fn write(&mut self, kind: FrameKind, payload: &[u8]) -> DiskOp {
        let file = FileName::SnapshotDraft(self.header.position.index);
        let (offset, bytes) = self.header.encode_frame(&mut self.frames, kind, payload);
        DiskOp::Write { file, offset, bytes }
    }
}

impl Iterator for BackupWriter {
    type Item = Vec<DiskOp>;

    fn next(&mut self) -> Option<Vec<DiskOp>> {
        self.log_ops.as_ref()?;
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
        if let Some(chunk) = chunk.expect("the state does not change during the snapshot") {
            self.chunks += 1;
            return Some(vec![self.write(FrameKind::SnapshotChunk, &chunk)]);
        }
        let trailer = SnapshotTrailer { chunks: self.chunks, digest: self.cursor.digest() };
        let write = self.write(FrameKind::SnapshotTrailer, &encode_to_vec(&trailer));
        let mut ops = vec![write, DiskOp::Sync { file: from }];
        ops.extend(sync_ops(self.records.iter().map(RecordFile::name)));
        ops.extend([DiskOp::Rename { from, to }, DiskOp::SyncDirectory]);
        ops.extend(self.log_ops.take()?);
        Some(ops)
    }
}
