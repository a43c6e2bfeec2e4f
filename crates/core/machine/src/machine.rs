//! [`Machine`], which routes each call to its components.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::mem;

use synod_base::{Bytes, LogIndex, LogPosition, MemberId, Membership, SnapshotMeta, Ticket, Time};
use synod_keyspace::{ApplyEffects, Command, CommandRequest, Error as KeyspaceError, Keyspaces};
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
use crate::retention::{RetentionTimer, remove_retired, retention_commands};
use crate::scan::{RangeScanner, ScanQueue};
use crate::seal::SnapshotSeal;
use crate::send::{ChunkReads, SnapshotSender};
use crate::snapshot::SnapshotReader;
use crate::snapshot_writer::{SnapshotWriteContext, SnapshotWriter};
use crate::state::{FeatureLevelError, MachineState};
use crate::trim::{HistoryReaders, HistoryTrimmer};
use crate::watch::{WatchFeeder, WatchTable};

/// Logs and applies the entries that a consensus protocol has ordered, serves reads and manages
/// snapshots. `M` is the protocol's message type.
#[derive(Debug)]
pub struct Machine<M> {
    options: MachineOptions,
    identity: StoreIdentity,
    wal: Wal,
    state: MachineState,
    out: MachineOutbox<M>,
    halt_reason: Option<String>,

    watches: WatchTable,
    scans: ScanQueue,
    pages: PageReads,
    trimmer: HistoryTrimmer,

    writer: SnapshotWriter,
    retained_snapshots: RetainedSnapshots,
    receiver: SnapshotReceiver,
    loading: Option<SnapshotLoad>,
    chunk_reads: ChunkReads,
    backoff: DiskBackoff,

    repairs: RecordRepairs,
    retention_timer: RetentionTimer,
}

/// Accessors.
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

    /// Returns the state after the last applied entry.
    #[must_use]
    pub fn keyspaces(&self) -> &Keyspaces {
        &self.state.keyspaces
    }

    /// Returns the position of the last applied entry.
    #[must_use]
    pub fn applied(&self) -> LogPosition {
        self.state.applied
    }

    /// Returns the membership as of the last applied entry.
    #[must_use]
    pub fn membership(&self) -> &Membership {
        &self.state.membership
    }

    /// Returns the record files and their lengths, including pending writes.
    pub fn record_files(&self) -> impl Iterator<Item = (FileName, u64)> {
        self.state.records.files().into_iter().map(|file| (file.name(), file.len))
    }

    /// Returns whether no records are known to be missing on disk, and every full file has been
    /// verified since startup.
    #[must_use]
    pub fn has_all_records(&self) -> bool {
        !self.state.records.is_stalled() && self.repairs.is_done(&self.state.records)
    }

    /// Returns whether all queries are complete and the whole log is durable. A snapshot may still
    /// be in progress.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        let has_deferred =
            self.loading.as_ref().is_some_and(|loading| !loading.deferred.is_empty());
        !has_deferred && self.scans.is_empty() && self.pages.is_empty() && self.wal.is_synced()
    }

    /// Returns whether an installed snapshot is still being loaded. Until
    /// [`MachineNotice::SnapshotLoaded`] the state is empty, nothing may be applied, and queries
    /// wait.
    #[must_use]
    pub fn is_loading(&self) -> bool {
        self.loading.is_some()
    }

    /// Returns the reason if the machine has halted.
    #[must_use]
    pub fn halted(&self) -> Option<&str> {
        self.halt_reason.as_deref()
    }
}

/// Timers, outputs and notices.
impl<M> Machine<M> {
    /// Returns the deadline for the next [`on_timeout`](Self::on_timeout), if any.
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
        timers.iter().flatten().min().copied()
    }

    /// Runs the timers that are due.
    pub fn on_timeout(&mut self, now: Time) {
        if self.is_loading() {
            return;
        }
        self.watch_feeder().on_timeout(now);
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

    /// Takes the oldest pending notice. The replica must drain notices after each call caused by
    /// the disk, a timer or another member, and after reading or writing a snapshot chunk.
    pub fn next_notice(&mut self) -> Option<MachineNotice> {
        self.out.next_notice()
    }

    /// Queues a response after the outputs so far.
    pub fn reply(&mut self, token: RequestToken, result: Result<MachineResponse, Error>) {
        self.out.reply(token, result);
    }

    /// Sends a message once the log batch `after` is durable.
    pub fn send(&mut self, to: MemberId, message: M, after: Option<Ticket>) {
        self.out.push(MachineOutput::Send { to, message, after });
    }

    /// Writes the records of applied entries and sets the timers. Call it near the end of a step,
    /// before starting a snapshot and before [`flush_log`](Self::flush_log).
    pub fn flush_state(&mut self, now: Time) {
        self.write_records();
        self.repairs.schedule(now, &self.state.records);
        self.backoff.expire(now);
    }

    /// Takes the queued outputs, in order.
    #[must_use]
    pub fn take_outputs(&mut self) -> Vec<MachineOutput<M>> {
        self.out.take_outputs()
    }

    /// Stops permanently, failing all pending requests and watches.
    pub fn halt(&mut self, reason: &str) {
        self.halt_reason = Some(reason.into());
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
    /// Adds a record to the current log batch, and returns the batch's ticket.
    pub fn append(&mut self, record: WalRecord<'_>) -> Ticket {
        if let WalRecord::Entry { payload, .. } = &record {
            self.writer.on_append(payload.len());
        }
        self.wal.append(record)
    }

    /// Forwards the commit position to [`Wal::commit`].
    pub fn commit_log(&mut self, committed: LogPosition) {
        self.wal.commit(committed);
    }

    /// Forwards the commit position to [`Wal::record_committed`].
    pub fn record_committed(&mut self, committed: LogPosition) {
        self.wal.record_committed(committed);
    }

    /// Sends the next batch to the disk, unless one is in flight or a snapshot has priority.
    pub fn flush_log(&mut self) {
        if self.write_context().throttles_log() {
            return;
        }
        if let Some(batch) = self.wal.next_batch() {
            let job = DiskJob { lane: DiskLane::Log, ticket: batch.ticket, ops: batch.ops };
            self.out.push(MachineOutput::Disk(job));
        }
    }

    /// Returns the limit on proposal bytes that are not yet durable. It is lower while a snapshot
    /// throttles writes.
    #[must_use]
    pub fn pending_bytes_max(&self) -> usize {
        self.writer.pending_bytes_max(self.options.pending_bytes_max)
    }

    /// Records that all log batches up to `batch` are durable.
    pub fn on_log_done(&mut self, now: Time, batch: Ticket) {
        self.wal.on_durable(batch);
        self.write_context().resume(now);
    }

    /// Handles a disk that is too full for the next log segment. Returns whether only a new
    /// snapshot can free space. If so, the replica [starts](Self::start_snapshot) one if it may,
    /// and [prioritizes](Self::prioritize_snapshot) it.
    #[must_use]
    pub fn on_log_full(&mut self, now: Time, removable_log: RemovableLogFn<'_>) -> bool {
        self.space_manager(removable_log).on_log_full(now)
    }

    /// Handles a finished job of [`DiskLane::Snapshot`].
    pub fn on_job_done(&mut self, now: Time, ticket: Ticket) {
        self.state.records.on_written(ticket);
        let is_log_idle = self.wal.is_synced();
        let is_written = self.write_context().on_durable(now, ticket, is_log_idle);
        let is_received =
            self.receiver.on_durable(ticket, &mut self.retained_snapshots, &mut self.out);
        if is_written || is_received {
            self.backoff.reset();
        }
    }

    /// Handles a failed job of [`DiskLane::Snapshot`]. The operations after the failed one did not
    /// run.
    pub fn on_job_failed(
        &mut self,
        now: Time,
        ticket: Ticket,
        failure: DiskJobFailure,
        removable_log: RemovableLogFn<'_>,
    ) {
        self.space_manager(removable_log).on_snapshot_failed(now, ticket, failure);
    }

    /// Handles the result of a [`MachineOutput::DiskRead`]. Unknown tickets are ignored.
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

    /// Removes obsolete snapshots, log segments and record files. Call it after a snapshot was
    /// written or installed, and whenever `removable_log` would allow more to be removed.
    pub fn remove_old_files(&mut self, now: Time, removable_log: RemovableLogFn<'_>) {
        self.space_manager(removable_log).remove_old_files(now);
    }
}

/// Applying entries and serving queries.
impl<M> Machine<M> {
    /// Checks that this release can apply a committed command.
    ///
    /// # Errors
    /// Fails if the command raises the feature level beyond this release. The member must then
    /// halt.
    pub fn check_supported(&self, command: &Command) -> Result<(), FeatureLevelError> {
        match command {
            Command::RaiseFeatures { level } => FeatureLevelError::check(*level, &self.options),
            _ => Ok(()),
        }
    }

    /// Returns whether an active record file is corrupt. If so, nothing may be applied until
    /// [`MachineNotice::RecordsArrived`] or until a snapshot is installed.
    #[must_use]
    pub fn awaits_records(&self) -> bool {
        self.repairs.is_awaiting()
    }

    /// Applies the next entry, which must have passed [`check_supported`](Self::check_supported).
    /// Watchers are notified at the [end of the batch](Self::end_batch).
    ///
    /// # Errors
    /// Fails if the keyspaces reject the request. The entry still counts as applied.
    ///
    /// # Panics
    /// Panics if `position` does not follow the last applied entry.
    pub fn apply(
        &mut self,
        now: Time,
        position: LogPosition,
        request: &CommandRequest,
    ) -> Result<ApplyEffects, KeyspaceError> {
        assert!(position.index == self.state.applied.index.next(), "entries are applied in order");
        if let Command::Compact { .. } = request.command {
            // Deliver pending events first, so that a compaction in the same batch cannot drop
            // them.
            self.feed_woken_watches(now);
        }
        if let Command::Tree { keyspace, .. } = request.command {
            // The entry makes many revisions, and a full keyspace compacts all but the last at once.
            self.feed_woken_watches(now);
            self.trimmer.hold_next_revisions(&mut self.state.keyspaces, keyspace);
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
        if let Command::Tree { .. } = request.command {
            // This also releases the hold, except for the watchers that are still behind.
            self.feed_woken_watches(now);
        }
        result
    }

    /// Sets the membership. Call it just before applying the entry that changes it.
    pub fn set_membership(&mut self, membership: Membership) {
        self.state.membership = membership;
    }

    /// Finishes a batch of applied entries by delivering their events to watchers.
    pub fn end_batch(&mut self, now: Time) {
        self.feed_woken_watches(now);
        self.trimmer.schedule(now, &mut self.state.keyspaces);
    }

    /// Serves a query from the current state.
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
            MachineQuery::Watch(request) => self.watch_feeder().open(now, token, request),
        }
    }

    /// Allows a watch to receive `batches` more batches.
    pub fn on_watch_credit(&mut self, now: Time, watch: WatchId, batches: u32) {
        match &mut self.loading {
            Some(loading) => loading.deferred.push(DeferredCall::Credit(watch, batches)),
            None => self.watch_feeder().on_credit(now, watch, batches),
        }
    }

    pub fn close_watch(&mut self, watch: WatchId) {
        match &mut self.loading {
            // The request that opens the watch may be deferred too.
            Some(loading) => loading.deferred.push(DeferredCall::CloseWatch(watch)),
            None => self.watches.remove(watch),
        }
    }

    /// Returns the commands that drop records beyond each keyspace's retention.
    #[must_use]
    pub fn retention_commands(&self, now: Time) -> Vec<Command> {
        retention_commands(now, &self.state)
    }
}

/// Snapshots, and record repair between members.
impl<M> Machine<M> {
    /// Returns whether the log has grown enough for a snapshot, or a corrupt one must be replaced.
    #[must_use]
    pub fn is_snapshot_due(&self) -> bool {
        self.writer.is_due(&self.options, &self.retained_snapshots)
    }

    /// Returns whether snapshots are backing off after a failed write.
    #[must_use]
    pub fn is_snapshot_paused(&self) -> bool {
        self.backoff.is_snapshot_delayed()
    }

    /// Starts a snapshot of the current state. Returns `false` if another is in progress, record
    /// writes are stalled, or the membership is unknown. [`MachineNotice::SnapshotWritten`] follows
    /// once it is durable.
    pub fn start_snapshot(&mut self) -> bool {
        let can_start = self.writer.can_start(&self.state);
        if can_start {
            self.write_context().start(Vec::new(), None);
        }
        can_start
    }

    /// Starts a snapshot that also holds the protocol's `metadata`, and gets a [`SnapshotSeal`].
    ///
    /// # Panics
    /// Panics if another [is in progress](Self::is_writing_snapshot), or nothing was applied yet.
    pub fn start_sealed_snapshot(&mut self, metadata: &[u8]) {
        assert!(self.writer.can_start(&self.state), "cannot start a sealed snapshot now");
        self.write_context().start(Vec::new(), Some(metadata));
    }

    #[must_use]
    pub fn is_writing_snapshot(&self) -> bool {
        self.writer.is_active()
    }

    /// Returns the seal of the retained snapshot at `index`, if it was read or written since
    /// startup.
    #[must_use]
    pub fn seal(&self, index: LogIndex) -> Option<&SnapshotSeal> {
        self.retained_snapshots.file(index)?.seal.as_ref()
    }

    /// Gives the snapshot in progress priority over the log.
    pub fn prioritize_snapshot(&mut self, now: Time) {
        self.write_context().prioritize(now);
    }

    /// Requests a snapshot, and responds once it is durable. Unless `may_start` is set, the request
    /// waits for [`start_requested_snapshot`](Self::start_requested_snapshot).
    pub fn request_snapshot(&mut self, token: RequestToken, may_start: bool) {
        self.write_context().on_request(token, may_start);
    }

    /// Starts a snapshot if a request is queued.
    pub fn start_requested_snapshot(&mut self) {
        self.write_context().start_queued();
    }

    /// Reads about `len` bytes of a retained snapshot for another member.
    /// [`MachineNotice::ChunkRead`] delivers them.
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

    /// Writes the next chunk of another member's snapshot. Offset zero restarts the transfer.
    /// [`MachineNotice::IncomingReceived`] reports the result.
    pub fn write_chunk(&mut self, now: Time, meta: &SnapshotMeta, offset: u64, bytes: &[u8]) {
        if self.is_loading() {
            // Accept no new snapshot while loading one, because its file must stay.
            return self.receiver.reject_until(
                now + RECORDS_RETRY_DELAY,
                &self.retained_snapshots,
                &mut self.out,
            );
        }
        self.receive_context().write(now, meta, None, offset, bytes);
    }

    /// Like [`write_chunk`](Self::write_chunk), for an untrusted sender: the snapshot's seal must
    /// match `digest`.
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

    /// Replaces the state with the received snapshot, or starts [loading](Self::is_loading) it.
    ///
    /// # Panics
    /// Panics unless [`MachineNotice::IncomingReceived`] reported the snapshot at `position` as
    /// intact.
    pub fn install_snapshot(&mut self, now: Time, position: LogPosition) {
        let received = self.receiver.take_state(position);
        self.swap_state(now, received.expect("the snapshot was reported as received"));
    }

    /// Frees the state of a received snapshot that will not be installed.
    pub fn drop_received_snapshot(&mut self) {
        self.receiver.drop_durable();
    }

    /// Handles another member's [`MachineNotice::RecordsWanted`].
    pub fn on_records_wanted(&mut self, from: MemberId, location: RecordFileLocation) {
        self.repairer().on_records_wanted(from, location);
    }

    /// Handles another member's [`MachineNotice::RecordsRead`].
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
    /// `log_bytes` is the size of the entries after the newest snapshot.
    pub(crate) fn new(
        now: Time,
        directory: &StoreDirectory,
        base: BaseState,
        retained_snapshots: RetainedSnapshots,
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
            halt_reason: None,
            watches: WatchTable::default(),
            scans: ScanQueue::default(),
            pages: PageReads::default(),
            trimmer: HistoryTrimmer::default(),
            writer: SnapshotWriter::new(log_bytes),
            retained_snapshots,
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

    /// Removes partial snapshots left by a crash. This uses the snapshot lane, because the next
    /// snapshot may have the same name. Record files older than the state are removed once no
    /// snapshot needs them.
    fn remove_leftovers(&mut self, files: &[FileName]) {
        let is_leftover = |file: &&FileName| {
            matches!(file, FileName::SnapshotDraft(_) | FileName::SnapshotIncoming(_))
        };
        let leftovers = files.iter().filter(is_leftover);
        self.out
            .send_job_unless_empty(leftovers.map(|file| DiskOp::Remove { file: *file }).collect());
        self.state.records.retire_older(files.iter().filter_map(|file| match file {
            FileName::Records { keyspace, first } => Some((*keyspace, *first)),
            _ => None,
        }));
    }

    /// Passes an entry's effects on to the record files and the watches.
    fn propagate_effects(&mut self, position: LogPosition, effects: &ApplyEffects) {
        let records = &mut self.state.records;
        records.append(&self.options, position, &effects.appended);
        for (keyspace, below) in &effects.dropped {
            records.retire(*keyspace, *below);
            self.pages.invalidate(*keyspace);
        }
        if !effects.dropped.is_empty() {
            remove_retired(
                records,
                &self.receiver,
                &self.retained_snapshots,
                &self.writer,
                &mut self.out,
            );
        }
        for (keyspace, revision) in &effects.changed {
            self.watches.wake(&self.state.keyspaces, *keyspace, *revision);
        }
    }

    /// Replaces the state, and updates the components that depend on it.
    fn swap_state(&mut self, now: Time, received: ReceivedState) {
        let ReceivedState { keyspaces, indexes, file } = received;
        self.write_context().abandon();
        self.write_records();
        self.repairs.on_replaced();
        let previous_heads = KeyspaceHeads::new(&self.state.keyspaces);
        // Proposals are checked against the level and the limits of the old state until the new one
        // is loaded.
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

    /// Handles a chunk of the snapshot that is being loaded.
    fn load_part(&mut self, now: Time, bytes: Option<Bytes>) {
        let loading = self.loading.as_mut().expect("a load is in progress");
        let keyspaces = match loading.on_read(bytes, &mut self.out) {
            Ok(Some(keyspaces)) => keyspaces,
            Ok(None) => return,
            Err(reason) => {
                let file = loading.name();
                let reason = format!(
                    "failed to load the received snapshot {file} ({reason}); restart the member"
                );
                return self.out.notify(MachineNotice::Fatal { reason });
            }
        };
        if let Err(error) = FeatureLevelError::check(keyspaces.feature_level(), &self.options) {
            return self.out.notify(MachineNotice::Fatal { reason: error.to_string() });
        }
        let SnapshotLoad { file, previous_heads, deferred, .. } =
            self.loading.take().expect("a load is in progress");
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

    /// Replaces the empty placeholder with the snapshot's keyspaces.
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
        self.watch_feeder().resume_after_snapshot(now, previous_heads);
        self.update_history_holds(now);
        self.trimmer.schedule(now, &mut self.state.keyspaces);
    }

    /// Reports each keyspace that has newer records than in the replaced state.
    fn notify_new_records(&mut self, previous_heads: &KeyspaceHeads) {
        for (keyspace, _) in self.state.keyspaces.names() {
            let last = self.state.keyspaces.position(keyspace).expect("a listed keyspace exists");
            if previous_heads.position(keyspace).unwrap_or_default() < last {
                self.out.push(MachineOutput::RecordsAppended { keyspace, last });
            }
        }
    }

    fn write_records(&mut self) {
        while let Some((keyspace, last)) = self.state.records.pop_unannounced() {
            self.out.push(MachineOutput::RecordsAppended { keyspace, last });
        }
        if self.state.records.has_unwritten() {
            let ticket = self.out.next_ticket();
            let ops = self.state.records.take_unwritten(ticket);
            self.out.send_job_with_ticket(ticket, ops);
        }
    }

    fn retry_record_writes(&mut self) {
        let ticket = self.out.next_ticket();
        // The state whose writes stalled may have been replaced.
        if let Some(ops) = self.state.records.retry(ticket) {
            self.out.send_job_with_ticket(ticket, ops);
        }
    }

    fn feed_woken_watches(&mut self, now: Time) {
        self.watch_feeder().feed_woken(now);
        self.update_history_holds(now);
    }

    fn update_history_holds(&mut self, now: Time) {
        let readers = HistoryReaders { watches: &self.watches, scans: &self.scans };
        self.trimmer.update_holds(now, &mut self.state, readers);
    }
}

/// Split borrows for each component.
impl<M> Machine<M> {
    fn watch_feeder(&mut self) -> WatchFeeder<'_, M> {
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
        let Self { writer, options, identity, state, retained_snapshots, trimmer, out, .. } = self;
        SnapshotWriteContext {
            writer,
            options,
            cluster: identity.cluster,
            state,
            retained_snapshots,
            trimmer,
            out,
        }
    }

    fn space_manager<'a>(
        &'a mut self,
        removable_log: RemovableLogFn<'a>,
    ) -> DiskSpaceManager<'a, M> {
        let Self { writer, options, identity, state, retained_snapshots, trimmer, out, .. } = self;
        let context = SnapshotWriteContext {
            writer,
            options,
            cluster: identity.cluster,
            state,
            retained_snapshots,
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
        let Self { receiver, options, identity, state, retained_snapshots, out, .. } = self;
        SnapshotReceiveContext {
            receiver,
            options,
            cluster: identity.cluster,
            records: &state.records,
            retained_snapshots,
            out,
        }
    }

    fn snapshot_sender(&mut self) -> SnapshotSender<'_, M> {
        let Self { chunk_reads, identity, retained_snapshots, writer, repairs, out, .. } = self;
        SnapshotSender {
            chunk_reads,
            cluster: identity.cluster,
            retained_snapshots,
            writer,
            suspects: repairs.suspects_mut(),
            out,
        }
    }

    fn repairer(&mut self) -> RecordRepairer<'_, M> {
        let Self { repairs, options, identity, state, receiver, retained_snapshots, out, .. } =
            self;
        RecordRepairer {
            repairs,
            options,
            member: identity.member,
            state,
            receiver,
            retained_snapshots,
            out,
        }
    }
}
