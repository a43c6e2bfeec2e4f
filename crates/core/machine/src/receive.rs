//! Receives a snapshot from the leader.
//!
//! Chunks are verified as they arrive, and written to a draft file. Once the whole file matches the
//! leader's announcement, it is synced and renamed. Only then is the protocol notified. It installs
//! the snapshot, which replaces the state and restarts the log after it.
//!
//! A small or sealed state is rebuilt as its chunks arrive, alongside the current one. A large one
//! is [loaded](crate::load) on installation, so that memory never holds two.
//!
//! A crash may happen between any two steps. Before the rename it leaves a draft, which is removed.
//! After it, the snapshot takes precedence if the log disagrees.

use alloc::string::ToString;
use alloc::vec;
use alloc::vec::Vec;

use synod_base::{ClusterId, LogPosition, SnapshotMeta, Ticket, Time, mark};
use synod_keyspace::Keyspaces;
use synod_wal::{DiskOp, FileName};

use crate::backoff::RECORDS_RETRY_DELAY;
use crate::frame::claimed_len;
use crate::notice::MachineNotice;
use crate::options::MachineOptions;
use crate::outbox::MachineOutbox;
use crate::pace::SYNC_AFTER_BYTES;
use crate::records::{ActiveIndexes, RecordFile, RecordFileVerifier, RecordStore, sync_ops};
use crate::retained::{RetainedSnapshot, RetainedSnapshots};
use crate::snapshot::{SnapshotFile, SnapshotReader};
use crate::state::FeatureLevelError;

/// A snapshot up to this size is rebuilt alongside the current state, so reads need not wait for it
/// to load.
const EAGER_RESTORE_BYTES_MAX: u64 = 16 << 20;

/// Tracks the incoming snapshot, if any.
#[derive(Debug, Default)]
pub(crate) struct SnapshotReceiver {
    incoming: Option<PartialSnapshot>,
    received: Option<CompleteSnapshot>,
}

/// A snapshot that is partly received.
#[derive(Debug)]
struct PartialSnapshot {
    meta: SnapshotMeta,
    /// The job that creates the draft file.
    create_job: Ticket,
    reader: SnapshotReader,
    /// Verifies the record files that follow the snapshot's last frame.
    records: Option<RecordFileVerifier>,
    /// Bytes received, or skipped because they exist locally.
    stored_bytes: u64,
    synced_bytes: u64,
    /// Whether the data failed verification. Further chunks are ignored.
    is_corrupt: bool,
}

/// A snapshot that is fully received.
#[derive(Debug)]
struct CompleteSnapshot {
    state: ReceivedState,
    /// The job that creates the draft file.
    create_job: Ticket,
    sync_job: Ticket,
    is_durable: bool,
}

/// The contents of a received snapshot.
#[derive(Debug)]
pub(crate) struct ReceivedState {
    /// `None` if the keyspaces must still be loaded from the file.
    pub(crate) keyspaces: Option<Keyspaces>,
    pub(crate) indexes: ActiveIndexes,
    pub(crate) file: SnapshotFile,
}

impl SnapshotReceiver {
    /// Returns whether an incoming snapshot is not yet durable.
    pub(crate) fn is_receiving(&self) -> bool {
        self.incoming.is_some()
            || self.received.as_ref().is_some_and(|snapshot| !snapshot.is_durable)
    }

    /// Returns whether this job's operation on `file`, or on the directory, belongs to the incoming
    /// snapshot.
    pub(crate) fn owns_job(&self, ticket: Ticket, file: Option<FileName>) -> bool {
        let is_draft = |index, create_job| {
            file == Some(FileName::SnapshotIncoming(index)) && create_job <= ticket
        };
        let incoming = self.incoming.as_ref();
        let received = self.received.as_ref().filter(|received| !received.is_durable);
        incoming.is_some_and(|snapshot| is_draft(snapshot.meta.position.index, snapshot.create_job))
            || received.is_some_and(|snapshot| {
                snapshot.sync_job == ticket
                    || is_draft(snapshot.state.file.meta.position.index, snapshot.create_job)
            })
    }

    /// Handles a finished job of the snapshot lane. Returns whether it made a received snapshot
    /// durable.
    pub(crate) fn on_durable<M>(
        &mut self,
        ticket: Ticket,
        retained: &mut RetainedSnapshots,
        out: &mut MachineOutbox<M>,
    ) -> bool {
        let Some(received) = self.received.as_mut().filter(|received| received.sync_job == ticket)
        else {
            return false;
        };
        received.is_durable = true;
        let file = received.state.file.clone();
        let snapshot = file.meta.position;
        retained.insert(RetainedSnapshot::new(snapshot.index, Some(file)));
        out.notify(MachineNotice::IncomingReceived { snapshot, is_intact: true });
        true
    }

    /// Discards the incoming snapshot, and requests that none be sent before `until`.
    pub(crate) fn reject_until<M>(
        &mut self,
        until: Time,
        retained: &RetainedSnapshots,
        out: &mut MachineOutbox<M>,
    ) {
        self.drop_incoming(out);
        if let Some(received) = self.received.take_if(|received| !received.is_durable) {
            let index = received.state.file.meta.position.index;
            out.remove_unfinished(FileName::SnapshotIncoming(index), retained.unused_name(index));
        }
        out.notify(MachineNotice::IncomingRejected { until });
    }

    /// Takes the received state if it is at `position`.
    pub(crate) fn take_state(&mut self, position: LogPosition) -> Option<ReceivedState> {
        let is_match =
            |received: &mut CompleteSnapshot| received.state.file.meta.position == position;
        self.received.take_if(is_match).map(|received| received.state)
    }

    /// Frees the state of a snapshot that is durable. Its file is kept.
    pub(crate) fn drop_durable(&mut self) {
        self.received.take_if(|received| received.is_durable);
    }

    fn drop_incoming<M>(&mut self, out: &mut MachineOutbox<M>) {
        if let Some(incoming) = self.incoming.take() {
            out.send_job(vec![DiskOp::Remove { file: incoming.draft() }]);
        }
    }
}

impl PartialSnapshot {
    fn draft(&self) -> FileName {
        FileName::SnapshotIncoming(self.meta.position.index)
    }

    /// Verifies the next chunk, and returns the operations that store it.
    fn push(&mut self, offset: u64, bytes: &[u8], local: &RecordStore) -> Vec<DiskOp> {
        let Some(overlap) = self.stored_bytes.checked_sub(offset) else {
            self.is_corrupt = true;
            return Vec::new();
        };
        // Drop bytes that were in flight when this member skipped records that it already has.
        let overlap = usize::try_from(overlap).unwrap_or(usize::MAX);
        let Some(bytes) =
            bytes.get(overlap..).filter(|bytes| !self.is_corrupt && !bytes.is_empty())
        else {
            return Vec::new();
        };
        let offset = self.stored_bytes;
        self.stored_bytes += bytes.len() as u64;
        let ops = match &mut self.records {
            None => self.push_frames(offset, bytes),
            Some(records) => match records.push(bytes) {
                Ok(write) => {
                    mark!(ReplicaRecordsFetched);
                    vec![write]
                }
                Err(_) => {
                    self.is_corrupt = true;
                    return Vec::new();
                }
            },
        };
        if self.reader.is_complete() {
            let expected = self.reader.records();
            let records =
                self.records.get_or_insert_with(|| RecordFileVerifier::new(expected.to_vec()));
            self.stored_bytes += records.skip_local_bytes(local);
        }
        ops
    }

    fn push_frames(&mut self, offset: u64, bytes: &[u8]) -> Vec<DiskOp> {
        self.verify_frames(bytes);
        if self.is_corrupt {
            return Vec::new();
        }
        let file = self.draft();
        let mut ops = vec![DiskOp::Write { file, offset, bytes: bytes.to_vec() }];
        if self.stored_bytes - self.synced_bytes >= SYNC_AFTER_BYTES {
            self.synced_bytes = self.stored_bytes;
            ops.push(DiskOp::Sync { file });
        }
        ops
    }

    fn verify_frames(&mut self, mut bytes: &[u8]) {
        while !self.is_corrupt && !bytes.is_empty() {
            // Pass the reader only the frame's claimed length, not the whole chunk.
            let len = claimed_len(bytes).filter(|len| *len <= bytes.len());
            match len.map(|len| self.reader.push(&bytes[..len])) {
                Some(Ok(consumed)) => bytes = &bytes[consumed..],
                Some(Err(_)) | None => self.is_corrupt = true,
            }
        }
    }
}

/// Checks and writes the chunks that arrive.
pub(crate) struct SnapshotReceiveContext<'a, M> {
    pub(crate) receiver: &'a mut SnapshotReceiver,
    pub(crate) options: &'a MachineOptions,
    pub(crate) cluster: ClusterId,
    pub(crate) records: &'a RecordStore,
    pub(crate) retained_snapshots: &'a mut RetainedSnapshots,
    pub(crate) out: &'a mut MachineOutbox<M>,
}

impl<M> SnapshotReceiveContext<'_, M> {
    /// Handles one chunk. For an untrusted sender, `seal` is the digest that the snapshot's seal
    /// must have.
    pub(crate) fn write(
        &mut self,
        now: Time,
        meta: &SnapshotMeta,
        seal: Option<[u8; 32]>,
        offset: u64,
        bytes: &[u8],
    ) {
        if self.records.is_stalled() {
            // The snapshot would depend on local records whose writes are stalled.
            return self.receiver.reject_until(
                now + RECORDS_RETRY_DELAY,
                self.retained_snapshots,
                self.out,
            );
        }
        if offset == 0 {
            self.start_receiving(meta.clone(), seal);
        }
        let position = meta.position;
        let Some(mut incoming) = self.receiver.incoming.take_if(|incoming| incoming.meta == *meta)
        else {
            // Ignore a chunk that was in flight when the snapshot was completed from local records.
            let received = self.receiver.received.as_ref();
            if received.is_none_or(|received| received.state.file.meta != *meta) {
                self.reject(position);
            }
            return;
        };
        let ops = incoming.push(offset, bytes, self.records);
        if !ops.is_empty() {
            self.out.send_job(ops);
        }
        let end = offset.saturating_add(bytes.len() as u64);
        if incoming.stored_bytes > end && !incoming.is_corrupt {
            let stored_bytes = incoming.stored_bytes;
            self.out.notify(MachineNotice::IncomingProgress { snapshot: position, stored_bytes });
        }
        if end.max(incoming.stored_bytes) >= meta.len {
            self.finish_receiving(incoming);
        } else {
            self.receiver.incoming = Some(incoming);
        }
    }

    fn start_receiving(&mut self, meta: SnapshotMeta, seal: Option<[u8; 32]>) {
        self.receiver.drop_incoming(self.out);
        let (cluster, group) = (self.cluster, self.options.group);
        let reader =
            SnapshotReader::new(cluster, group, meta.position.index, self.options.hold_limits);
        let is_eager = seal.is_some() || meta.len <= EAGER_RESTORE_BYTES_MAX;
        let reader =
            if is_eager { reader.with_expected_seal(seal) } else { reader.without_state() };
        let file = FileName::SnapshotIncoming(meta.position.index);
        let create_job = self.out.send_job(vec![DiskOp::Create { file, len: 0 }]);
        let incoming = PartialSnapshot {
            meta,
            create_job,
            reader,
            records: None,
            stored_bytes: 0,
            synced_bytes: 0,
            is_corrupt: false,
        };
        self.receiver.incoming = Some(incoming);
    }

    fn finish_receiving(&mut self, incoming: PartialSnapshot) {
        let from = incoming.draft();
        let PartialSnapshot { meta, create_job, mut reader, records, is_corrupt, .. } = incoming;
        let keyspaces = reader.take_state();
        let complete = reader.into_file().filter(|file| !is_corrupt && file.meta == meta);
        let Some(file) = complete else {
            mark!(ReplicaSnapshotRejected);
            self.out.send_job(vec![DiskOp::Remove { file: from }]);
            return self.reject(meta.position);
        };
        if let Some(keyspaces) = &keyspaces
            && let Err(error) = FeatureLevelError::check(keyspaces.feature_level(), self.options)
        {
            return self.out.notify(MachineNotice::Fatal { reason: error.to_string() });
        }
        let to = FileName::Snapshot(meta.position.index);
        let mut ops = vec![DiskOp::Sync { file: from }];
        ops.extend(sync_ops(file.records.iter().map(RecordFile::name)));
        ops.extend([DiskOp::Rename { from, to }, DiskOp::SyncDirectory]);
        let sync_job = self.out.send_job(ops);
        let indexes = records.map(RecordFileVerifier::into_indexes).unwrap_or_default();
        let state = ReceivedState { keyspaces, indexes, file };
        let received = CompleteSnapshot { state, create_job, sync_job, is_durable: false };
        // A superseded snapshot still reaches the disk, so it must be removed.
        if let Some(superseded) = self.receiver.received.replace(received) {
            self.retained_snapshots.remove_later(superseded.state.file.meta.position.index);
        }
    }

    fn reject(&mut self, snapshot: LogPosition) {
        self.out.notify(MachineNotice::IncomingReceived { snapshot, is_intact: false });
    }
}
