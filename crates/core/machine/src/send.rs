//! Reads snapshots for followers that are too far behind to catch up from the log.
//!
//! The driver reads whole frames, which are verified here. Local corruption is thus detected before
//! it is sent, and a new snapshot replaces the corrupt one.

use alloc::collections::BTreeMap;

use synod_base::{Bytes, ClusterId, LogPosition, MemberId, Ticket, Time, mark};
use synod_wal::{FileName, FrameCodec};

use crate::frame::are_intact_frames;
use crate::notice::MachineNotice;
use crate::outbox::MachineOutbox;
use crate::records::RecordFile;
use crate::retained::RetainedSnapshots;
use crate::snapshot_writer::SnapshotWriter;
use crate::suspect_files::SuspectFiles;

/// The disk reads in flight for followers.
#[derive(Debug, Default)]
pub(crate) struct ChunkReads {
    in_flight: BTreeMap<Ticket, PendingChunkRead>,
}

#[derive(Clone, Copy, Debug)]
struct PendingChunkRead {
    to: MemberId,
    snapshot: LogPosition,
    offset: u64,
    len: usize,
    file: FileName,
}

impl ChunkReads {
    pub(crate) fn owns_read(&self, ticket: Ticket) -> bool {
        self.in_flight.contains_key(&ticket)
    }
}

pub(crate) struct SnapshotSender<'a, M> {
    pub(crate) chunk_reads: &'a mut ChunkReads,
    pub(crate) cluster: ClusterId,
    pub(crate) retained_snapshots: &'a mut RetainedSnapshots,
    pub(crate) writer: &'a mut SnapshotWriter,
    pub(crate) suspects: &'a mut SuspectFiles,
    pub(crate) out: &'a mut MachineOutbox<M>,
}

impl<M> SnapshotSender<'_, M> {
    pub(crate) fn read(
        &mut self,
        now: Time,
        to: MemberId,
        snapshot: LogPosition,
        offset: u64,
        len: u32,
    ) {
        let retained = self.retained_snapshots.get_mut(snapshot.index);
        let part = retained.and_then(|retained| {
            let file = retained.file.as_ref().filter(|file| file.meta.position == snapshot)?;
            let (file, file_offset, len) = file.locate(offset, u64::from(len))?;
            let last_sent = retained.last_sent.replace(now);
            if offset == 0 && last_sent.is_some() {
                // A follower that restarts the transfer may have received a corrupt record file.
                let record_files = retained.file.iter().flat_map(|file| &file.records);
                self.suspects.add(record_files.map(RecordFile::key));
            }
            Some((file, file_offset, usize::try_from(len).ok()?))
        });
        let Some((file, file_offset, len)) = part else {
            mark!(ReplicaSnapshotReadGone);
            return self.deliver_chunk(to, snapshot, offset, None);
        };
        let ticket = self.out.read_disk(file, file_offset, len);
        self.chunk_reads
            .in_flight
            .insert(ticket, PendingChunkRead { to, snapshot, offset, len, file });
    }

    /// Verifies and delivers a chunk that the disk has read.
    pub(crate) fn on_read(&mut self, ticket: Ticket, bytes: Option<Bytes>) {
        let Some(read) = self.chunk_reads.in_flight.remove(&ticket) else { return };
        let PendingChunkRead { to, snapshot, offset, len, file } = read;
        let bytes = bytes.filter(|bytes| bytes.len() == len);
        if let FileName::Records { .. } = file {
            // The receiver verifies record files, because a chunk may start or end within a record.
            return self.deliver_chunk(to, snapshot, offset, bytes);
        }
        let codec = FrameCodec::snapshot(self.cluster, snapshot.index);
        let intact = bytes.filter(|bytes| are_intact_frames(codec, offset, bytes));
        if intact.is_none() {
            mark!(ReplicaSnapshotReadDamaged);
            self.retained_snapshots.on_corrupt(snapshot.index);
            self.writer.make_due();
            self.out.notify(MachineNotice::SnapshotCorrupt(snapshot.index));
        }
        self.deliver_chunk(to, snapshot, offset, intact);
    }

    fn deliver_chunk(
        &mut self,
        to: MemberId,
        snapshot: LogPosition,
        offset: u64,
        bytes: Option<Bytes>,
    ) {
        self.out.notify(MachineNotice::ChunkRead { to, snapshot, offset, bytes });
    }
}
