//! Receiving a snapshot from the leader, and going on from it.
//!
//! The chunks are checked as they arrive, and go to a file of their own. Once all of it matches what
//! the leader announced, the file is synced and gets its name, and only then does the protocol core
//! hear of it and have it installed: the state is swapped and the log restarted behind it.
//!
//! A small state is rebuilt as its chunks arrive, beside the one in use. So is a sealed one. A large
//! one is [loaded](crate::load) when it is installed, so that memory never holds two.
//!
//! A crash may come between any two of these steps. Before the renaming it leaves a draft, which
//! goes; after it, a snapshot that the log may not agree with, and then the snapshot counts.

use alloc::string::ToString;
use alloc::vec;
use alloc::vec::Vec;

use synod_base::{ClusterId, LogPosition, SnapshotMeta, Ticket, Time, mark};
use synod_keyspace::Keyspaces;
use synod_wal::{DiskOp, FileName};

use crate::frame::claimed_len;
use crate::kept::{Kept, KeptSnapshots};
use crate::notice::Notice;
use crate::options::Options;
use crate::outbox::Outbox;
use crate::pace::SYNC_AFTER_BYTES;
use crate::records::{Fetch, GrowingContents, RecordFile, Records, syncs};
use crate::setback::RECORDS_PAUSE;
use crate::snapshot::{SnapshotFile, SnapshotReader};
use crate::state::NewerFeatures;

/// The state of a snapshot up to so many bytes is built beside the one in use: then no read has to wait for it.
const BESIDE_BYTES_MAX: u64 = 16 << 20;

/// The snapshot that is coming in, if one is.
#[derive(Debug, Default)]
pub(crate) struct Receiver {
    incoming: Option<Incoming>,
    received: Option<Received>,
}

/// A snapshot of which parts are missing.
#[derive(Debug)]
struct Incoming {
    meta: SnapshotMeta,
    /// The job that makes its file.
    first: Ticket,
    reader: SnapshotReader,
    /// What follows the snapshot, once that is whole.
    records: Option<Fetch>,
    /// Bytes that are here.
    held: u64,
    synced: u64,
    /// What came is not what was announced; the rest is not looked at.
    is_broken: bool,
}

/// A snapshot that is whole.
#[derive(Debug)]
struct Received {
    arrival: Arrival,
    /// The jobs that make its file and make it durable.
    first: Ticket,
    ticket: Ticket,
    is_durable: bool,
}

/// The state that a snapshot has brought.
#[derive(Debug)]
pub(crate) struct Arrival {
    /// `None` when they are still to be loaded from the file.
    pub(crate) keyspaces: Option<Keyspaces>,
    pub(crate) contents: GrowingContents,
    pub(crate) file: SnapshotFile,
}

impl Receiver {
    /// Whether something comes in that is not durable yet.
    pub(crate) fn is_receiving(&self) -> bool {
        self.incoming.is_some() || self.received.as_ref().is_some_and(|of| !of.is_durable)
    }

    /// Whether this file, or the directory, was written by the job for what comes in.
    pub(crate) fn is_written_by(&self, ticket: Ticket, file: Option<FileName>) -> bool {
        let is_draft =
            |index, first| file == Some(FileName::SnapshotIncoming(index)) && first <= ticket;
        let incoming = self.incoming.as_ref();
        let received = self.received.as_ref().filter(|received| !received.is_durable);
        incoming.is_some_and(|of| is_draft(of.meta.position.index, of.first))
            || received.is_some_and(|of| {
                of.ticket == ticket || is_draft(of.arrival.file.meta.position.index, of.first)
            })
    }

    /// A job of the snapshots' lane is done. Answers whether it made a received snapshot durable.
    pub(crate) fn on_durable<M>(
        &mut self,
        ticket: Ticket,
        kept: &mut KeptSnapshots,
        out: &mut Outbox<M>,
    ) -> bool {
        let Some(received) = self.received.as_mut().filter(|received| received.ticket == ticket)
        else {
            return false;
        };
        received.is_durable = true;
        let file = received.arrival.file.clone();
        let snapshot = file.meta.position;
        kept.keep(Kept::new(snapshot.index, Some(file)));
        out.notify(Notice::IncomingReceived { snapshot, is_intact: true });
        true
    }

    /// What comes in can't be stored: it goes, and none is taken before `until`.
    pub(crate) fn refuse<M>(&mut self, until: Time, kept: &KeptSnapshots, out: &mut Outbox<M>) {
        self.drop_incoming(out);
        if let Some(received) = self.received.take_if(|received| !received.is_durable) {
            let index = received.arrival.file.meta.position.index;
            out.remove_unfinished(FileName::SnapshotIncoming(index), kept.unused_name(index));
        }
        out.notify(Notice::IncomingRefused { until });
    }

    /// Hands over the state that was received, if it stands at this entry.
    pub(crate) fn take_arrival(&mut self, position: LogPosition) -> Option<Arrival> {
        let is_it = |received: &mut Received| received.arrival.file.meta.position == position;
        self.received.take_if(is_it).map(|received| received.arrival)
    }

    /// Frees the state of a snapshot that is durable. Its file is kept.
    pub(crate) fn drop_durable(&mut self) {
        self.received.take_if(|received| received.is_durable);
    }

    fn drop_incoming<M>(&mut self, out: &mut Outbox<M>) {
        if let Some(incoming) = self.incoming.take() {
            out.send_job(vec![DiskOp::Remove { file: incoming.draft() }]);
        }
    }
}

impl Incoming {
    fn draft(&self) -> FileName {
        FileName::SnapshotIncoming(self.meta.position.index)
    }

    /// Takes what follows, and answers what to write.
    fn push(&mut self, offset: u64, bytes: &[u8], own: &Records) -> Vec<DiskOp> {
        let Some(known) = self.held.checked_sub(offset) else {
            self.is_broken = true;
            return Vec::new();
        };
        // What was on its way when the member found that it has these records already.
        let known = usize::try_from(known).unwrap_or(usize::MAX);
        let Some(bytes) = bytes.get(known..).filter(|bytes| !self.is_broken && !bytes.is_empty())
        else {
            return Vec::new();
        };
        let offset = self.held;
        self.held += bytes.len() as u64;
        let ops = match &mut self.records {
            None => self.push_frames(offset, bytes),
            Some(records) => match records.push(bytes) {
                Ok(write) => {
                    mark!(ReplicaRecordsFetched);
                    vec![write]
                }
                Err(_) => {
                    self.is_broken = true;
                    return Vec::new();
                }
            },
        };
        if self.reader.is_whole() {
            let wanted = self.reader.records();
            let records = self.records.get_or_insert_with(|| Fetch::new(wanted.to_vec()));
            self.held += records.skip(own);
        }
        ops
    }

    fn push_frames(&mut self, offset: u64, bytes: &[u8]) -> Vec<DiskOp> {
        self.take_frames(bytes);
        if self.is_broken {
            return Vec::new();
        }
        let file = self.draft();
        let mut ops = vec![DiskOp::Write { file, offset, bytes: bytes.to_vec() }];
        if self.held - self.synced >= SYNC_AFTER_BYTES {
            self.synced = self.held;
            ops.push(DiskOp::Sync { file });
        }
        ops
    }

    fn take_frames(&mut self, mut bytes: &[u8]) {
        while !self.is_broken && !bytes.is_empty() {
            // A frame is checked within what it claims to be, not within all that came.
            let len = claimed_len(bytes).filter(|len| *len <= bytes.len());
            match len.map(|len| self.reader.push(&bytes[..len])) {
                Some(Ok(taken)) => bytes = &bytes[taken..],
                Some(Err(_)) | None => self.is_broken = true,
            }
        }
    }
}

/// Checks and writes the chunks that arrive.
pub(crate) struct Intake<'a, M> {
    pub(crate) receiver: &'a mut Receiver,
    pub(crate) options: &'a Options,
    pub(crate) cluster: ClusterId,
    pub(crate) records: &'a Records,
    pub(crate) kept: &'a mut KeptSnapshots,
    pub(crate) out: &'a mut Outbox<M>,
}

impl<M> Intake<'_, M> {
    /// `seal` is the digest that the snapshot's seal must have, if its sender is not believed.
    pub(crate) fn write(
        &mut self,
        now: Time,
        meta: &SnapshotMeta,
        seal: Option<[u8; 32]>,
        offset: u64,
        bytes: &[u8],
    ) {
        if self.records.is_stalled() {
            // It would rely on records that wait for room.
            return self.receiver.refuse(now + RECORDS_PAUSE, self.kept, self.out);
        }
        if offset == 0 {
            self.begin_receiving(meta.clone(), seal);
        }
        let position = meta.position;
        let Some(mut incoming) = self.receiver.incoming.take_if(|incoming| incoming.meta == *meta)
        else {
            // What was on its way when the rest of it turned out to be here.
            let received = self.receiver.received.as_ref();
            if received.is_none_or(|received| received.arrival.file.meta != *meta) {
                self.reject(position);
            }
            return;
        };
        let ops = incoming.push(offset, bytes, self.records);
        if !ops.is_empty() {
            self.out.send_job(ops);
        }
        let end = offset.saturating_add(bytes.len() as u64);
        if incoming.held > end && !incoming.is_broken {
            let held = incoming.held;
            self.out.notify(Notice::IncomingHeld { snapshot: position, held });
        }
        if end.max(incoming.held) >= meta.len {
            self.end_receiving(incoming);
        } else {
            self.receiver.incoming = Some(incoming);
        }
    }

    fn begin_receiving(&mut self, meta: SnapshotMeta, seal: Option<[u8; 32]>) {
        self.receiver.drop_incoming(self.out);
        let (cluster, group) = (self.cluster, self.options.group);
        let reader = SnapshotReader::new(cluster, group, meta.position.index, self.options.held);
        let is_beside = seal.is_some() || meta.len <= BESIDE_BYTES_MAX;
        let reader = if is_beside { reader.expecting(seal) } else { reader.without_state() };
        let file = FileName::SnapshotIncoming(meta.position.index);
        let first = self.out.send_job(vec![DiskOp::Create { file, len: 0 }]);
        let incoming =
            Incoming { meta, first, reader, records: None, held: 0, synced: 0, is_broken: false };
        self.receiver.incoming = Some(incoming);
    }

    fn end_receiving(&mut self, incoming: Incoming) {
        let from = incoming.draft();
        let Incoming { meta, first, mut reader, records, is_broken, .. } = incoming;
        let keyspaces = reader.take_state();
        let whole = reader.into_file().filter(|file| !is_broken && file.meta == meta);
        let Some(file) = whole else {
            mark!(ReplicaSnapshotRejected);
            self.out.send_job(vec![DiskOp::Remove { file: from }]);
            return self.reject(meta.position);
        };
        if let Some(keyspaces) = &keyspaces
            && let Err(newer) = NewerFeatures::check(keyspaces.feature_level(), self.options)
        {
            return self.out.notify(Notice::Fatal { reason: newer.to_string() });
        }
        let to = FileName::Snapshot(meta.position.index);
        let mut ops = vec![DiskOp::Sync { file: from }];
        ops.extend(syncs(file.records.iter().map(RecordFile::name)));
        ops.extend([DiskOp::Rename { from, to }, DiskOp::SyncDirectory]);
        let ticket = self.out.send_job(ops);
        let contents = records.map(Fetch::into_contents).unwrap_or_default();
        let arrival = Arrival { keyspaces, contents, file };
        let received = Received { arrival, first, ticket, is_durable: false };
        // One that nobody has waited for to become durable is on disk nevertheless.
        if let Some(overtaken) = self.receiver.received.replace(received) {
            self.kept.remove_later(overtaken.arrival.file.meta.position.index);
        }
    }

    fn reject(&mut self, snapshot: LogPosition) {
        self.out.notify(Notice::IncomingReceived { snapshot, is_intact: false });
    }
}
