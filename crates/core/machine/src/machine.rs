//! The machine: its parts, and which of them each call concerns.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::mem;

use synod_base::{Bytes, LogIndex, LogPosition, MemberId, Membership, SnapshotMeta, Ticket, Time};
use synod_keyspace::{ApplyEffects, Command, CommandRequest, Error as Refusal, Keyspaces};
use synod_wal::{DiskOp, FileName, Wal, WalRecord};

use crate::backoff::{DiskBackoff, RECORDS_RETRY_DELAY};
use crate::base::BaseState;
use crate::directory::StoreDirectory;
use crate::disk_space::{DiskSpaceManager, RemovableLogFn};
use crate::format::StoreIdentity;
use crate::load::{DeferredCall, KeyspaceHeads, SnapshotLoad};
use crate::notice::{MachineNotice, RecordFileLocation};
use crate::options::MachineOptions;
use crate::outbox::MachineOutbox;
use crate::output::{DiskJob, DiskJobFailure, DiskLane, Error, MachineOutput, MachineResponse};
use crate::receive::{ReceivedState, SnapshotReceiveContext, SnapshotReceiver};
use crate::records::{PageReader, PageReads, RecordStore};
use crate::repair::{RecordRepairer, RecordRepairs};
use crate::request::{MachineQuery, RequestToken, WatchId};
use crate::retained::RetainedSnapshots;
use crate::retention::{RetentionTimer, due_drops, remove_retired};
use crate::scan::{RangeScanner, ScanQueue};
use crate::seal::SnapshotSeal;
use crate::send::{ChunkReads, SnapshotSender};
use crate::snapshot::SnapshotReader;
use crate::snapshot_writer::{SnapshotWriteContext, SnapshotWriter};
use crate::state::{FeatureLevelError, MachineState};
use crate::trim::{HistoryReaders, HistoryTrimmer};
use crate::watch::{WatchFeeder, WatchTable};

/// What logs, applies, snapshots and answers the entries that a protocol has ordered. `M` is that protocol's message.
#[derive(Debug)]
pub struct Machine<M> {
    options: MachineOptions,
    identity: StoreIdentity,
    wal: Wal,
    state: MachineState,
    out: MachineOutbox<M>,
    halted: Option<String>,

    watches: WatchTable,
    scans: ScanQueue,
    pages: PageReads,
    trimmer: HistoryTrimmer,

    writer: SnapshotWriter,
    retained: RetainedSnapshots,
    receiver: SnapshotReceiver,
    loading: Option<SnapshotLoad>,
    chunk_reads: ChunkReads,
    backoff: DiskBackoff,

    repairs: RecordRepairs,
    retention_timer: RetentionTimer,
}

/// What can be looked at.
impl<M> Machine<M> {
    #[must_use]
    pub fn options(&self) -> &MachineOptions {
        &self.options
    }

    #[must_use]
    pub fn identity(&self) -> StoreIdentity {
        self.identity
    }

    #[must_use]
    pub fn wal(&self) -> &Wal {
        &self.wal
    }

    /// The state after the last applied entry.
    #[must_use]
    pub fn keyspaces(&self) -> &Keyspaces {
        &self.state.keyspaces
    }

    /// The last entry applied.
    #[must_use]
    pub fn applied(&self) -> LogPosition {
        self.state.applied
    }

    /// The members as of the last entry applied.
    #[must_use]
    pub fn membership(&self) -> &Membership {
        &self.state.membership
    }

    /// The files of streams' records, and how long each is once everything is written.
    pub fn record_files(&self) -> impl Iterator<Item = (FileName, u64)> {
        self.state.records.files().into_iter().map(|file| (file.name(), file.len))
    }

    /// Whether the disk has all records, as far as the member knows, and has looked at every full file since the start.
    #[must_use]
    pub fn has_all_records(&self) -> bool {
        !self.state.records.is_stalled() && self.repairs.is_done(&self.state.records)
    }

    /// Whether every query is answered and everything appended is durable. A snapshot may still be on its way.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        let has_deferred =
            self.loading.as_ref().is_some_and(|loading| !loading.deferred.is_empty());
        !has_deferred && self.scans.is_empty() && self.pages.is_empty() && self.wal.is_synced()
    }

    /// Whether a snapshot was installed and is not in memory yet. Until [`MachineNotice::SnapshotLoaded`] the state is empty,
    /// nothing may be applied, and queries wait.
    #[must_use]
    pub fn is_loading(&self) -> bool {
        self.loading.is_some()
    }

    /// Why it has stopped for good, if it has.
    #[must_use]
    pub fn halted(&self) -> Option<&str> {
        self.halted.as_deref()
    }
}

/// Steps: time, outputs and notices.
impl<M> Machine<M> {
    /// When [`on_timeout`](Self::on_timeout) is due, if ever.
    #[must_use]
    pub fn next_timeout(&self) -> Option<Time> {
        if self.is_loading() {
            return None;
        }
        let timers = [
            self.backoff.next_timeout(),
            self.repairs.next_timeout(),
            self.retention_timer.next_timeout(),
            self.trimmer.next_timeout(),
            self.watches.next_timeout(),
            self.scans.next_timeout(),
        ];
        timers.into_iter().flatten().min()
    }

    /// Each timer knows whether it is due.
    pub fn on_timeout(&mut self, now: Time) {
        if self.is_loading() {
            return;
        }
        self.feeder().on_timeout(now);
        if self.scanner().on_timeout(now) {
            self.update_history_holds(now);
        }
        let readers = HistoryReaders { watches: &self.watches, scans: &self.scans };
        self.trimmer.on_timeout(now, &mut self.state, readers);
        if self.retention_timer.on_timeout(now, &self.state.keyspaces) {
            self.out.notify(MachineNotice::RetentionDue);
        }
        if self.backoff.take_records_due(now) {
            self.retry_record_writes();
        }
        self.repairer().on_timeout(now);
    }

    /// The oldest notice that was not taken. The replica takes all of them after each call that a disk, a timer or
    /// another member has caused, and after reading or writing a snapshot's chunk.
    pub fn next_notice(&mut self) -> Option<MachineNotice> {
        self.out.next_notice()
    }

    /// Answers a request, behind the outputs so far.
    pub fn reply(&mut self, token: RequestToken, result: Result<MachineResponse, Error>) {
        self.out.reply(token, result);
    }

    /// Sends a message, once the batch of the log with the ticket `after` is durable.
    pub fn send(&mut self, to: MemberId, message: M, after: Option<Ticket>) {
        self.out.push(MachineOutput::Send { to, message, after });
    }

    /// Near the end of a step: writes the records of what was applied, and sets the timers. Then the replica may
    /// begin a snapshot, and calls [`flush_log`](Self::flush_log).
    pub fn flush_state(&mut self, now: Time) {
        self.write_records();
        self.repairs.schedule(now, &self.state.records);
        self.backoff.expire(now);
    }

    /// What is to be done since the last time, in order.
    #[must_use]
    pub fn take_outputs(&mut self) -> Vec<MachineOutput<M>> {
        self.out.take_outputs()
    }

    /// Stops for good, and tells everyone who waits here.
    pub fn halt(&mut self, reason: &str) {
        self.halted = Some(reason.into());
        let stopped = || Error::Stopped { reason: reason.into() };
        for token in self.scans.drain().chain(self.pages.drain()).chain(self.writer.drain()) {
            self.out.reply(token, Err(stopped()));
        }
        for token in self.loading.take().into_iter().flat_map(SnapshotLoad::into_tokens) {
            self.out.reply(token, Err(stopped()));
        }
        self.receiver = SnapshotReceiver::default();
        for watch in self.watches.drain() {
            self.out.push(MachineOutput::WatchEnded { watch, error: stopped() });
        }
        self.out.push(MachineOutput::Halt { reason: reason.into() });
    }
}

/// The log and the disk.
impl<M> Machine<M> {
    /// Adds a record to the batch being gathered, and answers that batch's ticket.
    pub fn append(&mut self, record: WalRecord<'_>) -> Ticket {
        if let WalRecord::Entry { payload, .. } = &record {
            self.writer.on_append(payload.len());
        }
        self.wal.append(record)
    }

    /// Tells the log which of its entries are committed: [`Wal::commit`].
    pub fn commit_log(&mut self, committed: LogPosition) {
        self.wal.commit(committed);
    }

    /// Tells the log which of its entries are committed: [`Wal::record_committed`].
    pub fn record_committed(&mut self, committed: LogPosition) {
        self.wal.record_committed(committed);
    }

    /// Sends the next batch to the disk, unless one is on its way or a snapshot comes first.
    pub fn flush_log(&mut self) {
        if self.write_context().throttles_log() {
            return;
        }
        if let Some(batch) = self.wal.next_batch() {
            let job = DiskJob { lane: DiskLane::Log, ticket: batch.ticket, ops: batch.ops };
            self.out.push(MachineOutput::Disk(job));
        }
    }

    /// Bytes of proposals that may wait to become durable. They are fewer while a snapshot slows the writers.
    #[must_use]
    pub fn pending_bytes_max(&self) -> usize {
        self.writer.pending_bytes_max(self.options.pending_bytes_max)
    }

    /// The batches of the log up to this one are durable.
    pub fn on_log_done(&mut self, now: Time, batch: Ticket) {
        self.wal.on_durable(batch);
        self.write_context().resume(now);
    }

    /// There is no room for the log's next segment. Answers whether only a new snapshot can make some: then the
    /// replica [begins](Self::begin_snapshot) one if it may, and [hurries](Self::hurry_snapshot) it.
    #[must_use]
    pub fn on_log_full(&mut self, now: Time, removable_log: RemovableLogFn<'_>) -> bool {
        self.space_manager(removable_log).on_log_full(now)
    }

    /// A job of [`DiskLane::Snapshot`] is done.
    pub fn on_job_done(&mut self, now: Time, ticket: Ticket) {
        self.state.records.on_written(ticket);
        let is_log_idle = self.wal.is_synced();
        let is_written = self.write_context().on_durable(now, ticket, is_log_idle);
        let is_received = self.receiver.on_durable(ticket, &mut self.retained, &mut self.out);
        if is_written || is_received {
            self.backoff.reset();
        }
    }

    /// An operation of a job of [`DiskLane::Snapshot`] failed, and those behind it were not executed.
    pub fn on_job_failed(
        &mut self,
        now: Time,
        ticket: Ticket,
        failure: DiskJobFailure,
        removable_log: RemovableLogFn<'_>,
    ) {
        self.space_manager(removable_log).on_snapshot_failed(now, ticket, failure);
    }

    /// The answer to [`MachineOutput::DiskRead`]. One that nobody waits for is ignored.
    pub fn on_disk_read(&mut self, now: Time, ticket: Ticket, bytes: Option<Bytes>) {
        if self.chunk_reads.owns_read(ticket) {
            self.snapshot_sender().on_read(ticket, bytes);
        } else if self.loading.as_ref().is_some_and(|loading| loading.owns_read(ticket)) {
            self.load_part(now, bytes);
        } else if !self.repairer().on_read(now, ticket, bytes.as_ref()) {
            match &mut self.loading {
                Some(loading) => loading.deferred.push(DeferredCall::RecordsRead(ticket, bytes)),
                None => self.page_reader().on_records_read(ticket, bytes),
            }
        }
    }

    /// Removes snapshots, segments and files of records that nobody needs any more. To be called after a snapshot was
    /// cut or installed, and whenever `spare_log` would let more go.
    pub fn remove_old_files(&mut self, now: Time, removable_log: RemovableLogFn<'_>) {
        self.space_manager(removable_log).remove_old_files(now);
    }
}

/// Applying entries, and answering from the state.
impl<M> Machine<M> {
    /// Whether this release can apply a committed command.
    ///
    /// # Errors
    /// When it raises the feature level too far. The member must halt.
    pub fn check_supported(&self, command: &Command) -> Result<(), FeatureLevelError> {
        match command {
            Command::RaiseFeatures { level } => FeatureLevelError::check(*level, &self.options),
            _ => Ok(()),
        }
    }

    /// Whether nothing may be applied before [`MachineNotice::RecordsArrived`], or a snapshot is installed: a file of records
    /// that still grows is damaged.
    #[must_use]
    pub fn awaits_records(&self) -> bool {
        self.repairs.is_awaiting()
    }

    /// Applies the next entry, which the machine [understands](Self::understands). Watchers hear of it at the
    /// [end of the batch](Self::end_batch).
    ///
    /// # Errors
    /// When the keyspaces refuse the request. The entry counts as applied.
    ///
    /// # Panics
    /// When `position` does not follow the last entry applied.
    pub fn apply(
        &mut self,
        now: Time,
        position: LogPosition,
        request: &CommandRequest,
    ) -> Result<ApplyEffects, Refusal> {
        assert!(position.index == self.state.applied.index.next(), "entries are applied in order");
        if let Command::Compact { .. } = request.command {
            // Watchers are to lose nothing because it shares a batch with what it compacts.
            self.feed_woken(now);
        }
        self.state.applied = position;
        let clock = self.state.keyspaces.clock();
        let result = self.state.keyspaces.apply(position.index, request);
        if self.state.keyspaces.clock() > clock {
            self.state.clock_advanced_at = now;
        }
        if let Command::SetRetention { .. } = request.command {
            self.retention_timer.schedule(now, &self.state.keyspaces);
        }
        if let Ok(applied) = &result {
            self.propagate_effects(position, applied);
        }
        result
    }

    /// The entry that is applied next makes these the members.
    pub fn set_membership(&mut self, membership: Membership) {
        self.state.membership = membership;
    }

    /// Follows a run of entries that were applied: feeds the watchers that they concern.
    pub fn end_batch(&mut self, now: Time) {
        self.feed_woken(now);
        self.trimmer.schedule(now, &mut self.state.keyspaces);
    }

    /// Answers a query from the present state.
    pub fn serve(&mut self, now: Time, token: RequestToken, query: MachineQuery) {
        if let Some(loading) = &mut self.loading {
            return loading.deferred.push(DeferredCall::Query(token, query));
        }
        match query {
            MachineQuery::LeaseKeys(lease) => {
                let keys = self.state.keyspaces.lease_keys(lease);
                self.out
                    .reply(token, keys.map(MachineResponse::LeaseKeys).map_err(Error::Rejected));
            }
            MachineQuery::LeaseList => {
                let leases = self.state.keyspaces.leases().map(|lease| lease.id).collect();
                self.out.reply(token, Ok(MachineResponse::Leases(leases)));
            }
            MachineQuery::Range(request) => {
                if self.scanner().read(now, token, request) {
                    self.update_history_holds(now);
                }
            }
            MachineQuery::Records { keyspace, selector, bytes_max } => {
                self.page_reader().on_read_records(token, keyspace, &selector, bytes_max);
            }
            MachineQuery::Watch(request) => self.feeder().open(now, token, request),
        }
    }

    /// The watcher can take so many more batches.
    pub fn on_watch_credit(&mut self, now: Time, watch: WatchId, batches: u32) {
        match &mut self.loading {
            Some(loading) => loading.deferred.push(DeferredCall::Credit(watch, batches)),
            None => self.feeder().on_credit(now, watch, batches),
        }
    }

    pub fn close_watch(&mut self, watch: WatchId) {
        match &mut self.loading {
            // Its opening may be put off too.
            Some(loading) => loading.deferred.push(DeferredCall::CloseWatch(watch)),
            None => self.watches.remove(watch),
        }
    }

    /// The commands that drop the records which the keyspaces' bounds let go.
    #[must_use]
    pub fn due_drops(&self, now: Time) -> Vec<Command> {
        due_drops(now, &self.state)
    }
}

/// Snapshots, and records for other members.
impl<M> Machine<M> {
    /// Whether the log has grown enough for a snapshot, or a damaged one is to be replaced.
    #[must_use]
    pub fn is_snapshot_due(&self) -> bool {
        self.writer.is_due(&self.options, &self.retained)
    }

    /// Whether snapshots are to wait because the last could not be stored.
    #[must_use]
    pub fn is_snapshot_paused(&self) -> bool {
        self.backoff.is_active()
    }

    /// Begins a snapshot of the present state, and answers whether it could. It can't while another is being cut,
    /// records wait for room, or the members are unknown. [`MachineNotice::SnapshotWritten`] tells when it is durable.
    pub fn start_snapshot(&mut self) -> bool {
        let can_start = self.writer.can_start(&self.state);
        if can_start {
            self.write_context().start(Vec::new(), None);
        }
        can_start
    }

    /// Begins a snapshot that holds `annex` too, and gets a [`SnapshotSeal`].
    ///
    /// # Panics
    /// When another [is being cut](Self::is_cutting), or nothing was applied yet.
    pub fn start_sealed_snapshot(&mut self, metadata: &[u8]) {
        assert!(self.writer.can_start(&self.state), "a sealed snapshot is begun when one can be");
        self.write_context().start(Vec::new(), Some(metadata));
    }

    #[must_use]
    pub fn is_writing_snapshot(&self) -> bool {
        self.writer.is_active()
    }

    /// The seal of the kept snapshot at this entry, if that was read or cut since the start.
    #[must_use]
    pub fn seal(&self, index: LogIndex) -> Option<&SnapshotSeal> {
        self.retained.file(index)?.seal.as_ref()
    }

    /// The snapshot being cut takes the disk before the log does.
    pub fn prioritize_snapshot(&mut self, now: Time) {
        self.write_context().prioritize(now);
    }

    /// Somebody wants a snapshot, and is answered when it is durable. Unless one `may_begin` now, the request waits
    /// for [`begin_requested_snapshot`](Self::start_requested_snapshot).
    pub fn request_snapshot(&mut self, token: RequestToken, may_start: bool) {
        self.write_context().on_request(token, may_start);
    }

    /// Begins a snapshot if somebody waits for one.
    pub fn start_requested_snapshot(&mut self) {
        self.write_context().start_queued();
    }

    /// Reads about `len` bytes of a kept snapshot for another member. [`MachineNotice::ChunkRead`] brings them.
    pub fn read_chunk(
        &mut self,
        now: Time,
        to: MemberId,
        snapshot: LogPosition,
        offset: u64,
        len: u32,
    ) {
        self.snapshot_sender().read(now, to, snapshot, offset, len);
    }

    /// Takes the next bytes of another member's snapshot; those at offset zero begin it anew.
    /// [`MachineNotice::IncomingReceived`] tells what came of it.
    pub fn write_chunk(&mut self, now: Time, meta: &SnapshotMeta, offset: u64, bytes: &[u8]) {
        if self.is_loading() {
            // One at a time: the file that is being read must stay.
            return self.receiver.reject_until(
                now + RECORDS_RETRY_DELAY,
                &self.retained,
                &mut self.out,
            );
        }
        self.receive_context().write(now, meta, None, offset, bytes);
    }

    /// The same for a member that is not believed: the snapshot is intact only if its seal has this digest.
    pub fn write_sealed_chunk(
        &mut self,
        now: Time,
        meta: &SnapshotMeta,
        digest: [u8; 32],
        offset: u64,
        bytes: &[u8],
    ) {
        self.receive_context().write(now, meta, Some(digest), offset, bytes);
    }

    /// Replaces the state by the one that was received, or begins [loading](Self::is_loading) that.
    ///
    /// # Panics
    /// Unless [`MachineNotice::IncomingReceived`] has called the snapshot at this entry intact.
    pub fn install_snapshot(&mut self, now: Time, position: LogPosition) {
        let received = self.receiver.take_state(position);
        self.swap_state(now, received.expect("what is installed was reported as received"));
    }

    /// Frees the state of a snapshot that was received and is not to be installed.
    pub fn drop_received_snapshot(&mut self) {
        self.receiver.drop_durable();
    }

    /// Another member has sent its [`MachineNotice::RecordsWanted`].
    pub fn on_records_wanted(&mut self, from: MemberId, location: RecordFileLocation) {
        self.repairer().on_records_wanted(from, location);
    }

    /// Another member has sent its [`MachineNotice::RecordsRead`].
    pub fn on_records_sent(
        &mut self,
        now: Time,
        from: MemberId,
        location: RecordFileLocation,
        bytes: &Bytes,
    ) {
        self.repairer().on_records_sent(now, from, location, bytes);
    }
}

impl<M> Machine<M> {
    /// `log_bytes` are those of the entries behind the newest snapshot.
    pub(crate) fn new(
        now: Time,
        directory: &StoreDirectory,
        base: BaseState,
        retained: RetainedSnapshots,
        wal: Wal,
        log_bytes: u64,
    ) -> Self {
        let mut machine = Self {
            options: *directory.options(),
            identity: directory.identity(),
            repairs: RecordRepairs::new(&base.state.records.files(), &base.corrupt_records),
            wal,
            state: base.state,
            out: MachineOutbox::new(),
            halted: None,
            watches: WatchTable::default(),
            scans: ScanQueue::default(),
            pages: PageReads::default(),
            trimmer: HistoryTrimmer::default(),
            writer: SnapshotWriter::new(log_bytes),
            retained,
            receiver: SnapshotReceiver::default(),
            loading: None,
            chunk_reads: ChunkReads::default(),
            backoff: DiskBackoff::default(),
            retention_timer: RetentionTimer::default(),
        };
        machine.remove_leftovers(directory.files());
        machine.retention_timer.schedule(now, &machine.state.keyspaces);
        machine
    }

    /// Removes parts of snapshots that a crash left, in the lane in which snapshots are made: the next one may be of
    /// the same entry. Files of records that are older than the state go once no snapshot needs them.
    fn remove_leftovers(&mut self, files: &[FileName]) {
        let is_leftover = |file: &&FileName| {
            matches!(file, FileName::SnapshotDraft(_) | FileName::SnapshotIncoming(_))
        };
        let leftovers = files.iter().filter(is_leftover);
        self.out.send_unless_empty(leftovers.map(|file| DiskOp::Remove { file: *file }).collect());
        self.state.records.retire_older(files.iter().filter_map(|file| match file {
            FileName::Records { keyspace, first } => Some((*keyspace, *first)),
            _ => None,
        }));
    }

    /// Passes what an entry did on to the records and the watches.
    fn propagate_effects(&mut self, position: LogPosition, applied: &ApplyEffects) {
        let records = &mut self.state.records;
        records.append(&self.options, position, &applied.appended);
        for (keyspace, below) in &applied.dropped {
            records.retire(*keyspace, *below);
            self.pages.invalidate(*keyspace);
        }
        if !applied.dropped.is_empty() {
            remove_retired(records, &self.receiver, &self.retained, &self.writer, &mut self.out);
        }
        for (keyspace, revision) in &applied.changed {
            self.watches.wake(&self.state.keyspaces, *keyspace, *revision);
        }
    }

    /// Replaces the state, and leads everyone over who depends on it.
    fn swap_state(&mut self, now: Time, received: ReceivedState) {
        let ReceivedState { keyspaces, indexes, file } = received;
        self.write_context().abandon();
        self.write_records();
        self.repairs.on_replaced();
        let previous_heads = KeyspaceHeads::new(&self.state.keyspaces);
        // Proposals are checked against the level and the limits of the old state until the new one is there.
        let empty = Keyspaces::new(*self.state.keyspaces.config());
        let state = MachineState {
            keyspaces: empty,
            records: RecordStore::new(&file.records, indexes),
            applied: LogPosition::ZERO,
            membership: file.meta.membership.clone(),
            clock_advanced_at: now,
        };
        let old_files = mem::replace(&mut self.state, state).records.into_keys();
        self.state.records.retire_older(old_files);
        let position = file.meta.position;
        if let Some(keyspaces) = keyspaces {
            return self.finish_install(now, keyspaces, position, &previous_heads);
        }
        let MachineOptions { group, hold_limits, .. } = self.options;
        let reader = SnapshotReader::new(self.identity.cluster, group, position.index, hold_limits);
        self.loading = Some(SnapshotLoad::start(file, reader, previous_heads, &mut self.out));
    }

    /// The disk has read a part of the snapshot that is being loaded.
    fn load_part(&mut self, now: Time, bytes: Option<Bytes>) {
        let loading = self.loading.as_mut().expect("the part was asked for");
        let keyspaces = match loading.on_read(bytes, &mut self.out) {
            Ok(Some(keyspaces)) => keyspaces,
            Ok(None) => return,
            Err(reason) => {
                let file = loading.name();
                let reason = format!(
                    "{file} was received and can't be loaded ({reason}); start the member again"
                );
                return self.out.notify(MachineNotice::Fatal { reason });
            }
        };
        if let Err(error) = FeatureLevelError::check(keyspaces.feature_level(), &self.options) {
            return self.out.notify(MachineNotice::Fatal { reason: error.to_string() });
        }
        let SnapshotLoad { file, previous_heads, deferred, .. } =
            self.loading.take().expect("it was there");
        self.finish_install(now, keyspaces, file.meta.position, &previous_heads);
        deferred.into_iter().for_each(|call| self.run_deferred(now, call));
        self.out.notify(MachineNotice::SnapshotLoaded);
    }

    fn run_deferred(&mut self, now: Time, call: DeferredCall) {
        match call {
            DeferredCall::CloseWatch(watch) => self.close_watch(watch),
            DeferredCall::Credit(watch, batches) => self.on_watch_credit(now, watch, batches),
            DeferredCall::Query(token, query) => self.serve(now, token, query),
            DeferredCall::RecordsRead(ticket, bytes) => self.on_disk_read(now, ticket, bytes),
        }
    }

    /// The keyspaces of a snapshot take the place of the empty ones.
    fn finish_install(
        &mut self,
        now: Time,
        keyspaces: Keyspaces,
        applied: LogPosition,
        previous_heads: &KeyspaceHeads,
    ) {
        (self.state.keyspaces, self.state.applied) = (keyspaces, applied);
        self.retention_timer.schedule(now, &self.state.keyspaces);
        self.notify_new_records(previous_heads);
        self.feeder().resume_after_snapshot(now, previous_heads);
        self.update_history_holds(now);
        self.trimmer.schedule(now, &mut self.state.keyspaces);
    }

    /// Records came with the state that replaced the one `before`.
    fn notify_new_records(&mut self, previous_heads: &KeyspaceHeads) {
        for (keyspace, _) in self.state.keyspaces.names() {
            let last = self.state.keyspaces.position(keyspace).expect("it has this name");
            if previous_heads.position(keyspace).unwrap_or_default() < last {
                self.out.push(MachineOutput::RecordsAppended { keyspace, last });
            }
        }
    }

    fn write_records(&mut self) {
        for (keyspace, last) in self.state.records.take_unannounced() {
            self.out.push(MachineOutput::RecordsAppended { keyspace, last });
        }
        if self.state.records.has_unwritten() {
            let ticket = self.out.next_ticket();
            let ops = self.state.records.take_unwritten(ticket);
            self.out.send_job_as(ticket, ops);
        }
    }

    fn retry_record_writes(&mut self) {
        let ticket = self.out.next_ticket();
        // Another state may have taken the place of the one that found no room.
        if let Some(ops) = self.state.records.retry(ticket) {
            self.out.send_job_as(ticket, ops);
        }
    }

    fn feed_woken(&mut self, now: Time) {
        self.feeder().feed_woken(now);
        self.update_history_holds(now);
    }

    fn update_history_holds(&mut self, now: Time) {
        let readers = HistoryReaders { watches: &self.watches, scans: &self.scans };
        self.trimmer.update_holds(now, &mut self.state, readers);
    }
}

/// What each part borrows.
impl<M> Machine<M> {
    fn feeder(&mut self) -> WatchFeeder<'_, M> {
        let Self { watches, state, options, out, .. } = self;
        WatchFeeder { watches, keyspaces: &state.keyspaces, budget: options.poll, out }
    }

    fn scanner(&mut self) -> RangeScanner<'_, M> {
        RangeScanner {
            scans: &mut self.scans,
            keyspaces: &self.state.keyspaces,
            out: &mut self.out,
        }
    }

    fn page_reader(&mut self) -> PageReader<'_, M> {
        let Self { pages, state: MachineState { keyspaces, records, .. }, repairs, out, .. } = self;
        PageReader { pages, keyspaces, records, suspects: repairs.suspects_mut(), out }
    }

    fn write_context(&mut self) -> SnapshotWriteContext<'_, M> {
        let Self { writer, options, identity, state, retained, trimmer, out, .. } = self;
        SnapshotWriteContext {
            writer,
            options,
            cluster: identity.cluster,
            state,
            retained,
            trimmer,
            out,
        }
    }

    fn space_manager<'a>(
        &'a mut self,
        removable_log: RemovableLogFn<'a>,
    ) -> DiskSpaceManager<'a, M> {
        let Self { writer, options, identity, state, retained, trimmer, out, .. } = self;
        let context = SnapshotWriteContext {
            writer,
            options,
            cluster: identity.cluster,
            state,
            retained,
            trimmer,
            out,
        };
        DiskSpaceManager {
            context,
            receiver: &mut self.receiver,
            backoff: &mut self.backoff,
            wal: &mut self.wal,
            removable_log,
        }
    }

    fn receive_context(&mut self) -> SnapshotReceiveContext<'_, M> {
        let Self { receiver, options, identity, state, retained, out, .. } = self;
        SnapshotReceiveContext {
            receiver,
            options,
            cluster: identity.cluster,
            records: &state.records,
            retained,
            out,
        }
    }

    fn snapshot_sender(&mut self) -> SnapshotSender<'_, M> {
        let Self { chunk_reads, identity, retained, writer, repairs, out, .. } = self;
        SnapshotSender {
            chunk_reads,
            cluster: identity.cluster,
            retained,
            writer,
            suspects: repairs.suspects_mut(),
            out,
        }
    }

    fn repairer(&mut self) -> RecordRepairer<'_, M> {
        let Self { repairs, options, identity, state, receiver, retained, out, .. } = self;
        RecordRepairer { repairs, options, member: identity.member, state, receiver, retained, out }
    }
}
