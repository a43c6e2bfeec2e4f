//! A PBFT member's simulated disk: a journal and snapshots. A crash may lose unsynced journal
//! records.

use synod_base::{Bytes, Ticket, Time, Xoshiro256, decode_all, encode_to_vec};
use synod_pbft::{JournalRecord, Sequence};
use synod_record::CrashRetention;

use super::registers::SnapshotImage;

#[derive(Clone, Debug, Default)]
pub(super) struct JournalDisk {
    journal: Vec<(Ticket, JournalRecord)>,
    durable_ticket: Ticket,
    /// The two newest durable snapshots, oldest first.
    images: Vec<SnapshotImage>,
    /// No sync completes before this time.
    pub(super) stuck_until: Time,
}

impl JournalDisk {
    /// Appends a record. Returns whether its ticket (write sequence number) directly follows the
    /// previous one.
    pub(super) fn append(&mut self, ticket: Ticket, record: JournalRecord) -> bool {
        let is_next = ticket == self.last_ticket().next();
        self.journal.push((ticket, record));
        is_next
    }

    pub(super) fn last_ticket(&self) -> Ticket {
        self.journal.last().map_or(Ticket::ZERO, |(ticket, _)| *ticket)
    }

    pub(super) fn is_synced(&self) -> bool {
        self.last_ticket() <= self.durable_ticket
    }

    /// Syncs the journal up to `ticket` and returns the newly durable records.
    pub(super) fn sync(&mut self, ticket: Ticket) -> &[(Ticket, JournalRecord)] {
        let newly_durable =
            self.record_count_through(self.durable_ticket)..self.record_count_through(ticket);
        self.durable_ticket = ticket;
        &self.journal[newly_durable]
    }

    pub(super) fn discard_before(&mut self, before: Ticket) {
        self.journal.retain(|(ticket, _)| *ticket >= before);
    }

    /// Drops unsynced records according to `keep`. The survivors stay unsynced, so a second crash
    /// may lose them.
    pub(super) fn crash(&mut self, keep: CrashRetention, rng: &mut Xoshiro256) {
        let durable_count = self.record_count_through(self.durable_ticket);
        let unsynced_count = self.journal.len() - durable_count;
        let surviving_count = match keep {
            CrashRetention::All => unsynced_count,
            CrashRetention::Nothing => 0,
            CrashRetention::Prefix | CrashRetention::Subset => {
                rng.below(unsynced_count as u64 + 1) as usize
            }
        };
        self.journal.truncate(durable_count + surviving_count);
    }

    /// Returns the journal after a round trip through the codec, as on startup.
    pub(super) fn read_back(&self) -> Vec<(Ticket, JournalRecord)> {
        let read = |record| decode_all(&encode_to_vec(record)).expect("record round-trips");
        self.journal.iter().map(|(ticket, record)| (*ticket, read(record))).collect()
    }

    pub(super) fn save_image(&mut self, image: SnapshotImage) {
        self.images.retain(|known| known.snapshot.sequence != image.snapshot.sequence);
        self.images.push(image);
        self.images.sort_by_key(|image| image.snapshot.sequence);
        self.images.drain(..self.images.len().saturating_sub(2));
    }

    pub(super) fn images(&self) -> &[SnapshotImage] {
        &self.images
    }

    pub(super) fn image(&self, sequence: Sequence) -> Option<&SnapshotImage> {
        self.images.iter().find(|image| image.snapshot.sequence == sequence)
    }

    pub(super) fn chunk(&self, sequence: Sequence, offset: u64, len: u32) -> Option<Bytes> {
        let rest = self.image(sequence)?.file.get(usize::try_from(offset).ok()?..)?;
        Some(rest[..rest.len().min(len as usize)].into())
    }

    fn record_count_through(&self, last: Ticket) -> usize {
        self.journal.partition_point(|(ticket, _)| *ticket <= last)
    }
}
