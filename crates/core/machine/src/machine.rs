//! The machine: its parts, and which of them each call concerns.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::mem;

use synod_base::{Bytes, LogIndex, LogPosition, MemberId, Membership, SnapshotMeta, Ticket, Time};
use synod_keyspace::{ApplyEffects, Command, CommandRequest, Error as Refusal, Keyspaces};
use synod_wal::{DiskOp, FileName, Record, Wal};

use crate::base::Base;
use crate::cutter::{Cut, Cutter};
use crate::directory::Directory;
use crate::format::Identity;
use crate::kept::KeptSnapshots;
use crate::load::{Loading, PutOff, Reached};
use crate::notice::{Notice, RecordsPlace};
use crate::options::Options;
use crate::outbox::Outbox;
use crate::output::{Answer, DiskJob, Error, Failure, Lane, Output};
use crate::receive::{Arrival, Intake, Receiver};
use crate::records::{PageReader, Pages, Records};
use crate::repair::{Repairer, Repairs};
use crate::request::{Query, Token, WatchId};
use crate::retire::{Retiring, due_drops, remove_retired};
use crate::room::{Room, SpareLog};
use crate::scan::{Scanner, Scans};
use crate::seal::Seal;
use crate::setback::{RECORDS_PAUSE, Setbacks};
use crate::snapshot::SnapshotReader;
use crate::state::{NewerFeatures, State};
use crate::stream::{Streamer, Streams};
use crate::trim::{Readers, Trimmer};
use crate::watch::{Feeder, Watches};

/// What logs, applies, snapshots and answers the entries that a protocol has ordered. `M` is that protocol's message.
#[derive(Debug)]
pub struct Machine<M> {
    options: Options,
    identity: Identity,
    wal: Wal,
    state: State,
    out: Outbox<M>,
    halted: Option<String>,

    watches: Watches,
    scans: Scans,
    pages: Pages,
    trimmer: Trimmer,

    cutter: Cutter,
    kept: KeptSnapshots,
    receiver: Receiver,
    loading: Option<Loading>,
    streams: Streams,
    setbacks: Setbacks,

    repairs: Repairs,
    retiring: Retiring,
}

/// What can be looked at.
impl<M> Machine<M> {
    #[must_use]
    pub fn options(&self) -> &Options {
        &self.options
    }

    #[must_use]
    pub fn identity(&self) -> Identity {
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
        let is_put_off = self.loading.as_ref().is_some_and(|loading| !loading.put_off.is_empty());
        !is_put_off && self.scans.is_empty() && self.pages.is_empty() && self.wal.is_settled()
    }

    /// Whether a snapshot was installed and is not in memory yet. Until [`Notice::SnapshotLoaded`] the state is empty,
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
            self.setbacks.next_timeout(),
            self.repairs.next_timeout(),
            self.retiring.next_timeout(),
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
            self.spare(now);
        }
        let readers = Readers { watches: &self.watches, scans: &self.scans };
        self.trimmer.on_timeout(now, &mut self.state, readers);
        if self.retiring.on_timeout(now, &self.state.keyspaces) {
            self.out.notify(Notice::RetentionDue);
        }
        if self.setbacks.take_records_due(now) {
            self.write_records_again();
        }
        self.repairer().on_timeout(now);
    }

    /// The oldest notice that was not taken. The replica takes all of them after each call that a disk, a timer or
    /// another member has caused, and after reading or writing a snapshot's chunk.
    pub fn next_notice(&mut self) -> Option<Notice> {
        self.out.next_notice()
    }

    /// Answers a request, behind the outputs so far.
    pub fn reply(&mut self, token: Token, result: Result<Answer, Error>) {
        self.out.reply(token, result);
    }

    /// Sends a message, once the batch of the log with the ticket `after` is durable.
    pub fn send(&mut self, to: MemberId, message: M, after: Option<Ticket>) {
        self.out.push(Output::Send { to, message, after });
    }

    /// Near the end of a step: writes the records of what was applied, and sets the timers. Then the replica may
    /// begin a snapshot, and calls [`flush_log`](Self::flush_log).
    pub fn flush_state(&mut self, now: Time) {
        self.write_records();
        self.repairs.schedule(now, &self.state.records);
        self.setbacks.expire(now);
    }

    /// What is to be done since the last time, in order.
    #[must_use]
    pub fn take_outputs(&mut self) -> Vec<Output<M>> {
        self.out.take_outputs()
    }

    /// Stops for good, and tells everyone who waits here.
    pub fn halt(&mut self, reason: &str) {
        self.halted = Some(reason.into());
        let stopped = || Error::Stopped { reason: reason.into() };
        for token in self.scans.drain().chain(self.pages.drain()).chain(self.cutter.drain()) {
            self.out.reply(token, Err(stopped()));
        }
        for token in self.loading.take().into_iter().flat_map(Loading::into_tokens) {
            self.out.reply(token, Err(stopped()));
        }
        self.receiver = Receiver::default();
        for watch in self.watches.drain() {
            self.out.push(Output::WatchEnded { watch, error: stopped() });
        }
        self.out.push(Output::Halt { reason: reason.into() });
    }
}

/// The log and the disk.
impl<M> Machine<M> {
    /// Adds a record to the batch being gathered, and answers that batch's ticket.
    pub fn append(&mut self, record: Record<'_>) -> Ticket {
        if let Record::Entry { payload, .. } = &record {
            self.cutter.log_grew(payload.len());
        }
        self.wal.append(record)
    }

    /// Tells the log which of its entries are committed: [`Wal::commit`].
    pub fn commit_log(&mut self, committed: LogPosition) {
        self.wal.commit(committed);
    }

    /// Tells the log which of its entries are committed: [`Wal::note_committed`].
    pub fn note_committed(&mut self, committed: LogPosition) {
        self.wal.note_committed(committed);
    }

    /// Sends the next batch to the disk, unless one is on its way or a snapshot comes first.
    pub fn flush_log(&mut self) {
        if self.cut().holds_log_back() {
            return;
        }
        if let Some(batch) = self.wal.next_batch() {
            let job = DiskJob { lane: Lane::Log, ticket: batch.ticket, ops: batch.ops };
            self.out.push(Output::Disk(job));
        }
    }

    /// Bytes of proposals that may wait to become durable. They are fewer while a snapshot slows the writers.
    #[must_use]
    pub fn pending_bytes_max(&self) -> usize {
        self.cutter.pending_bytes_max(self.options.pending_bytes_max)
    }

    /// The batches of the log up to this one are durable.
    pub fn on_log_done(&mut self, now: Time, batch: Ticket) {
        self.wal.on_durable(batch);
        self.cut().resume(now);
    }

    /// There is no room for the log's next segment. Answers whether only a new snapshot can make some: then the
    /// replica [begins](Self::begin_snapshot) one if it may, and [hurries](Self::hurry_snapshot) it.
    #[must_use]
    pub fn on_log_full(&mut self, now: Time, spare_log: SpareLog<'_>) -> bool {
        self.room(spare_log).on_log_full(now)
    }

    /// A job of [`Lane::Snapshot`] is done.
    pub fn on_job_done(&mut self, now: Time, ticket: Ticket) {
        self.state.records.on_written(ticket);
        let is_log_idle = self.wal.is_settled();
        let is_cut = self.cut().on_durable(now, ticket, is_log_idle);
        let is_received = self.receiver.on_durable(ticket, &mut self.kept, &mut self.out);
        if is_cut || is_received {
            self.setbacks.end();
        }
    }

    /// An operation of a job of [`Lane::Snapshot`] failed, and those behind it were not executed.
    pub fn on_job_failed(
        &mut self,
        now: Time,
        ticket: Ticket,
        failure: Failure,
        spare_log: SpareLog<'_>,
    ) {
        self.room(spare_log).on_snapshot_failed(now, ticket, failure);
    }

    /// The answer to [`Output::DiskRead`]. One that nobody waits for is ignored.
    pub fn on_disk_read(&mut self, now: Time, ticket: Ticket, bytes: Option<Bytes>) {
        if self.streams.is_read_by(ticket) {
            self.streamer().on_read(ticket, bytes);
        } else if self.loading.as_ref().is_some_and(|loading| loading.is_read_by(ticket)) {
            self.load_part(now, bytes);
        } else if !self.repairer().on_read(now, ticket, bytes.as_ref()) {
            match &mut self.loading {
                Some(loading) => loading.put_off.push(PutOff::RecordsRead(ticket, bytes)),
                None => self.page_reader().on_records_read(ticket, bytes),
            }
        }
    }

    /// Removes snapshots, segments and files of records that nobody needs any more. To be called after a snapshot was
    /// cut or installed, and whenever `spare_log` would let more go.
    pub fn remove_old_files(&mut self, now: Time, spare_log: SpareLog<'_>) {
        self.room(spare_log).remove_old_files(now);
    }
}

/// Applying entries, and answering from the state.
impl<M> Machine<M> {
    /// Whether this release can apply a committed command.
    ///
    /// # Errors
    /// When it raises the feature level too far. The member must halt.
    pub fn understands(&self, command: &Command) -> Result<(), NewerFeatures> {
        match command {
            Command::RaiseFeatures { level } => NewerFeatures::check(*level, &self.options),
            _ => Ok(()),
        }
    }

    /// Whether nothing may be applied before [`Notice::RecordsArrived`], or a snapshot is installed: a file of records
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
            self.state.clock_moved = now;
        }
        if let Command::SetRetention { .. } = request.command {
            self.retiring.schedule(now, &self.state.keyspaces);
        }
        if let Ok(applied) = &result {
            self.follow(position, applied);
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
    pub fn serve(&mut self, now: Time, token: Token, query: Query) {
        if let Some(loading) = &mut self.loading {
            return loading.put_off.push(PutOff::Query(token, query));
        }
        match query {
            Query::LeaseKeys(lease) => {
                let keys = self.state.keyspaces.lease_keys(lease);
                self.out.reply(token, keys.map(Answer::LeaseKeys).map_err(Error::Refused));
            }
            Query::LeaseList => {
                let leases = self.state.keyspaces.leases().map(|lease| lease.id).collect();
                self.out.reply(token, Ok(Answer::Leases(leases)));
            }
            Query::Range(request) => {
                if self.scanner().read(now, token, request) {
                    self.spare(now);
                }
            }
            Query::Records { keyspace, pick, bytes_max } => {
                self.page_reader().on_read_records(token, keyspace, &pick, bytes_max);
            }
            Query::Watch(request) => self.feeder().open(now, token, request),
        }
    }

    /// The watcher can take so many more batches.
    pub fn on_watch_credit(&mut self, now: Time, watch: WatchId, batches: u32) {
        match &mut self.loading {
            Some(loading) => loading.put_off.push(PutOff::Credit(watch, batches)),
            None => self.feeder().on_credit(now, watch, batches),
        }
    }

    pub fn close_watch(&mut self, watch: WatchId) {
        match &mut self.loading {
            // Its opening may be put off too.
            Some(loading) => loading.put_off.push(PutOff::CloseWatch(watch)),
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
        self.cutter.is_due(&self.options, &self.kept)
    }

    /// Whether snapshots are to wait because the last could not be stored.
    #[must_use]
    pub fn is_snapshot_paused(&self) -> bool {
        self.setbacks.is_pausing()
    }

    /// Begins a snapshot of the present state, and answers whether it could. It can't while another is being cut,
    /// records wait for room, or the members are unknown. [`Notice::SnapshotCut`] tells when it is durable.
    pub fn begin_snapshot(&mut self) -> bool {
        let can_begin = self.cutter.can_begin(&self.state);
        if can_begin {
            self.cut().begin(Vec::new(), None);
        }
        can_begin
    }

    /// Begins a snapshot that holds `annex` too, and gets a [`Seal`].
    ///
    /// # Panics
    /// When another [is being cut](Self::is_cutting), or nothing was applied yet.
    pub fn begin_sealed_snapshot(&mut self, annex: &[u8]) {
        assert!(self.cutter.can_begin(&self.state), "a sealed snapshot is begun when one can be");
        self.cut().begin(Vec::new(), Some(annex));
    }

    #[must_use]
    pub fn is_cutting(&self) -> bool {
        self.cutter.is_cutting()
    }

    /// The seal of the kept snapshot at this entry, if that was read or cut since the start.
    #[must_use]
    pub fn seal(&self, index: LogIndex) -> Option<&Seal> {
        self.kept.file(index)?.seal.as_ref()
    }

    /// The snapshot being cut takes the disk before the log does.
    pub fn hurry_snapshot(&mut self, now: Time) {
        self.cut().hurry_for_room(now);
    }

    /// Somebody wants a snapshot, and is answered when it is durable. Unless one `may_begin` now, the request waits
    /// for [`begin_requested_snapshot`](Self::begin_requested_snapshot).
    pub fn request_snapshot(&mut self, token: Token, may_begin: bool) {
        self.cut().on_request(token, may_begin);
    }

    /// Begins a snapshot if somebody waits for one.
    pub fn begin_requested_snapshot(&mut self) {
        self.cut().begin_wanted();
    }

    /// Reads about `len` bytes of a kept snapshot for another member. [`Notice::ChunkRead`] brings them.
    pub fn read_chunk(
        &mut self,
        now: Time,
        to: MemberId,
        snapshot: LogPosition,
        offset: u64,
        len: u32,
    ) {
        self.streamer().read(now, to, snapshot, offset, len);
    }

    /// Takes the next bytes of another member's snapshot; those at offset zero begin it anew.
    /// [`Notice::IncomingReceived`] tells what came of it.
    pub fn write_chunk(&mut self, now: Time, meta: &SnapshotMeta, offset: u64, bytes: &[u8]) {
        if self.is_loading() {
            // One at a time: the file that is being read must stay.
            return self.receiver.refuse(now + RECORDS_PAUSE, &self.kept, &mut self.out);
        }
        self.intake().write(now, meta, None, offset, bytes);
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
        self.intake().write(now, meta, Some(digest), offset, bytes);
    }

    /// Replaces the state by the one that was received, or begins [loading](Self::is_loading) that.
    ///
    /// # Panics
    /// Unless [`Notice::IncomingReceived`] has called the snapshot at this entry intact.
    pub fn install_snapshot(&mut self, now: Time, position: LogPosition) {
        let arrival = self.receiver.take_arrival(position);
        self.swap_state(now, arrival.expect("what is installed was reported as received"));
    }

    /// Frees the state of a snapshot that was received and is not to be installed.
    pub fn drop_received_snapshot(&mut self) {
        self.receiver.drop_durable();
    }

    /// Another member has sent its [`Notice::RecordsWanted`].
    pub fn on_records_wanted(&mut self, from: MemberId, place: RecordsPlace) {
        self.repairer().on_records_wanted(from, place);
    }

    /// Another member has sent its [`Notice::RecordsRead`].
    pub fn on_records_sent(
        &mut self,
        now: Time,
        from: MemberId,
        place: RecordsPlace,
        bytes: &Bytes,
    ) {
        self.repairer().on_records_sent(now, from, place, bytes);
    }
}

impl<M> Machine<M> {
    /// `log_bytes` are those of the entries behind the newest snapshot.
    pub(crate) fn new(
        now: Time,
        directory: &Directory,
        base: Base,
        kept: KeptSnapshots,
        wal: Wal,
        log_bytes: u64,
    ) -> Self {
        let mut machine = Self {
            options: *directory.options(),
            identity: directory.identity(),
            repairs: Repairs::new(&base.state.records.files(), &base.damaged),
            wal,
            state: base.state,
            out: Outbox::new(),
            halted: None,
            watches: Watches::default(),
            scans: Scans::default(),
            pages: Pages::default(),
            trimmer: Trimmer::default(),
            cutter: Cutter::new(log_bytes),
            kept,
            receiver: Receiver::default(),
            loading: None,
            streams: Streams::default(),
            setbacks: Setbacks::default(),
            retiring: Retiring::default(),
        };
        machine.remove_leftovers(directory.files());
        machine.retiring.schedule(now, &machine.state.keyspaces);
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
        self.state.records.retire_others(files.iter().filter_map(|file| match file {
            FileName::Records { keyspace, first } => Some((*keyspace, *first)),
            _ => None,
        }));
    }

    /// Passes what an entry did on to the records and the watches.
    fn follow(&mut self, position: LogPosition, applied: &ApplyEffects) {
        let records = &mut self.state.records;
        records.append(&self.options, position, &applied.appended);
        for (keyspace, below) in &applied.dropped {
            records.retire(*keyspace, *below);
            self.pages.forget(*keyspace);
        }
        if !applied.dropped.is_empty() {
            remove_retired(records, &self.receiver, &self.kept, &self.cutter, &mut self.out);
        }
        for (keyspace, revision) in &applied.changed {
            self.watches.wake(&self.state.keyspaces, *keyspace, *revision);
        }
    }

    /// Replaces the state, and leads everyone over who depends on it.
    fn swap_state(&mut self, now: Time, arrival: Arrival) {
        let Arrival { keyspaces, contents, file } = arrival;
        self.cut().abandon();
        self.write_records();
        self.repairs.on_replaced();
        let before = Reached::by(&self.state.keyspaces);
        // Proposals are checked against the level and the limits of the old state until the new one is there.
        let empty = Keyspaces::new(*self.state.keyspaces.config());
        let state = State {
            keyspaces: empty,
            records: Records::new(&file.records, contents),
            applied: LogPosition::ZERO,
            membership: file.meta.membership.clone(),
            clock_moved: now,
        };
        let old_files = mem::replace(&mut self.state, state).records.into_keys();
        self.state.records.retire_others(old_files);
        let position = file.meta.position;
        if let Some(keyspaces) = keyspaces {
            return self.go_on_from(now, keyspaces, position, &before);
        }
        let Options { group, held, .. } = self.options;
        let reader = SnapshotReader::new(self.identity.cluster, group, position.index, held);
        self.loading = Some(Loading::begin(file, reader, before, &mut self.out));
    }

    /// The disk has read a part of the snapshot that is being loaded.
    fn load_part(&mut self, now: Time, bytes: Option<Bytes>) {
        let loading = self.loading.as_mut().expect("the part was asked for");
        let keyspaces = match loading.on_read(bytes, &mut self.out) {
            Ok(Some(keyspaces)) => keyspaces,
            Ok(None) => return,
            Err(what) => {
                let file = loading.name();
                let reason = format!(
                    "{file} was received and can't be loaded ({what}); start the member again"
                );
                return self.out.notify(Notice::Fatal { reason });
            }
        };
        if let Err(newer) = NewerFeatures::check(keyspaces.feature_level(), &self.options) {
            return self.out.notify(Notice::Fatal { reason: newer.to_string() });
        }
        let Loading { file, before, put_off, .. } = self.loading.take().expect("it was there");
        self.go_on_from(now, keyspaces, file.meta.position, &before);
        put_off.into_iter().for_each(|call| self.call_again(now, call));
        self.out.notify(Notice::SnapshotLoaded);
    }

    fn call_again(&mut self, now: Time, call: PutOff) {
        match call {
            PutOff::CloseWatch(watch) => self.close_watch(watch),
            PutOff::Credit(watch, batches) => self.on_watch_credit(now, watch, batches),
            PutOff::Query(token, query) => self.serve(now, token, query),
            PutOff::RecordsRead(ticket, bytes) => self.on_disk_read(now, ticket, bytes),
        }
    }

    /// The keyspaces of a snapshot take the place of the empty ones.
    fn go_on_from(
        &mut self,
        now: Time,
        keyspaces: Keyspaces,
        applied: LogPosition,
        before: &Reached,
    ) {
        (self.state.keyspaces, self.state.applied) = (keyspaces, applied);
        self.retiring.schedule(now, &self.state.keyspaces);
        self.tell_of_records(before);
        self.feeder().reseat(now, before);
        self.spare(now);
        self.trimmer.schedule(now, &mut self.state.keyspaces);
    }

    /// Records came with the state that replaced the one `before`.
    fn tell_of_records(&mut self, before: &Reached) {
        for (keyspace, _) in self.state.keyspaces.names() {
            let last = self.state.keyspaces.position(keyspace).expect("it has this name");
            if before.position(keyspace).unwrap_or_default() < last {
                self.out.push(Output::Extended { keyspace, last });
            }
        }
    }

    fn write_records(&mut self) {
        for (keyspace, last) in self.state.records.take_news() {
            self.out.push(Output::Extended { keyspace, last });
        }
        if self.state.records.has_unwritten() {
            let ticket = self.out.next_ticket();
            let ops = self.state.records.take_unwritten(ticket);
            self.out.send_job_as(ticket, ops);
        }
    }

    fn write_records_again(&mut self) {
        let ticket = self.out.next_ticket();
        // Another state may have taken the place of the one that found no room.
        if let Some(ops) = self.state.records.write_again(ticket) {
            self.out.send_job_as(ticket, ops);
        }
    }

    fn feed_woken(&mut self, now: Time) {
        self.feeder().feed_woken(now);
        self.spare(now);
    }

    fn spare(&mut self, now: Time) {
        let readers = Readers { watches: &self.watches, scans: &self.scans };
        self.trimmer.spare(now, &mut self.state, readers);
    }
}

/// What each part borrows.
impl<M> Machine<M> {
    fn feeder(&mut self) -> Feeder<'_, M> {
        let Self { watches, state, options, out, .. } = self;
        Feeder { watches, keyspaces: &state.keyspaces, budget: options.poll, out }
    }

    fn scanner(&mut self) -> Scanner<'_, M> {
        Scanner { scans: &mut self.scans, keyspaces: &self.state.keyspaces, out: &mut self.out }
    }

    fn page_reader(&mut self) -> PageReader<'_, M> {
        let Self { pages, state: State { keyspaces, records, .. }, repairs, out, .. } = self;
        PageReader { pages, keyspaces, records, doubts: repairs.doubts(), out }
    }

    fn cut(&mut self) -> Cut<'_, M> {
        let Self { cutter, options, identity, state, kept, trimmer, out, .. } = self;
        Cut { cutter, options, cluster: identity.cluster, state, kept, trimmer, out }
    }

    fn room<'a>(&'a mut self, spare_log: SpareLog<'a>) -> Room<'a, M> {
        let Self { cutter, options, identity, state, kept, trimmer, out, .. } = self;
        let cut = Cut { cutter, options, cluster: identity.cluster, state, kept, trimmer, out };
        Room {
            cut,
            receiver: &mut self.receiver,
            setbacks: &mut self.setbacks,
            wal: &mut self.wal,
            spare_log,
        }
    }

    fn intake(&mut self) -> Intake<'_, M> {
        let Self { receiver, options, identity, state, kept, out, .. } = self;
        Intake { receiver, options, cluster: identity.cluster, records: &state.records, kept, out }
    }

    fn streamer(&mut self) -> Streamer<'_, M> {
        let Self { streams, identity, kept, cutter, repairs, out, .. } = self;
        Streamer { streams, cluster: identity.cluster, kept, cutter, doubts: repairs.doubts(), out }
    }

    fn repairer(&mut self) -> Repairer<'_, M> {
        let Self { repairs, options, identity, state, receiver, kept, out, .. } = self;
        Repairer { repairs, options, member: identity.member, state, receiver, kept, out }
    }
}
