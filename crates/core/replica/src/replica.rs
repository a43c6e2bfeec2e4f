//! The replica: its parts, and the step function that leads each input to the part it concerns.

use alloc::vec::Vec;
use core::mem;

use synod_base::{LogIndex, LogPosition, MemberId, SnapshotMeta, Term, Ticket, Time, mark};
use synod_keyspace::{Command, Keyspaces};
use synod_machine::{
    BootstrapConfig, DirectoryImage, DiskLane, Error, MachineNotice, MachineOpenError,
    MachineQuery, MachineResponse, OpenWatchRequest, ReadConsistency, RecordFileLocation,
    RecoveryReport, RemovableLogFn, RequestToken, StoreIdentity,
};
use synod_raft::{
    CommitConflict, LogEntry, MessageBody, Raft, RaftError, RaftInput, RaftMessage, RaftOutput,
    RaftRole, RaftStatus,
};
use synod_wal::{FileName, Record, Wal};

use crate::apply::{Applier, Applying};
use crate::checksums::{Checksum, Checksums};
use crate::denial::explain;
use crate::input::Input;
use crate::lease::LeaseTimers;
use crate::options::Options;
use crate::output::{Machine, Outputs};
use crate::persist::Persists;
use crate::proposal::{Proposals, Proposer};
use crate::read::{Read, Server, Waiting, not_leader};
use crate::recovery::recover;
use crate::requests::{Asked, Requests, error_of};

/// The entries of Raft's log are those that are applied, so a snapshot stands for the log up to its own index.
const SPARE_LOG: RemovableLogFn<'static> = &Some;

/// A member of a group, as a value.
#[derive(Debug)]
pub struct Replica {
    machine: Machine,
    raft: Raft,
    persists: Persists,
    applying: Applying,
    /// Whether it led when that was last looked at.
    leads: bool,
    requests: Requests,
    proposals: Proposals,
    waiting: Waiting,
    leases: LeaseTimers,
    checksums: Checksums,
    report: RecoveryReport,
}

impl Replica {
    /// Starts a replica from a data directory. `fresh` is what it begins with if the directory is
    /// empty. `seed` must be another one each time. The outputs are to be executed as those of a
    /// step.
    ///
    /// # Errors
    /// When the directory's content is from another release, or damaged beyond what the member's
    /// peers can repair.
    pub fn open(
        now: Time,
        options: Options,
        fresh: BootstrapConfig,
        seed: u64,
        image: &impl DirectoryImage,
    ) -> Result<(Self, Outputs), MachineOpenError> {
        let (machine, restored, report) = recover(now, &options, fresh, image)?;
        let applied = machine.applied();
        let recovered = restored.entries.last().map_or(applied.index, LogEntry::index);
        let (mut raft, outputs) = Raft::open_at(now, options.raft, seed, restored, applied);
        raft.restore_commit(report.committed);
        let mut replica = Self {
            machine,
            raft,
            persists: Persists::default(),
            applying: Applying::new(options.raft.apply_bytes_max),
            leads: false,
            requests: Requests::default(),
            proposals: Proposals::new(seed, recovered),
            waiting: Waiting::default(),
            leases: LeaseTimers::default(),
            checksums: Checksums::default(),
            report,
        };
        replica.carry_out(now, outputs);
        let outputs = replica.flush(now);
        Ok((replica, outputs))
    }

    /// As [`Raft::restore_commit`], for what is known apart from the log. The log itself tells of a commit only with
    /// its next batch.
    pub fn recall_committed(&mut self, committed: LogPosition) {
        self.raft.restore_commit(committed);
    }

    /// Takes one input and answers what it wants done: [`take`](Self::take), then
    /// [`flush`](Self::flush).
    pub fn step(&mut self, now: Time, input: Input) -> Outputs {
        self.take(now, input);
        self.flush(now)
    }

    /// Takes one input. What follows from it comes with the next [`flush`](Self::flush): writes
    /// taken together share a batch of the log and a message per follower. `now` comes from a
    /// clock that never goes back; its origin must stay the same for the replica's life.
    pub fn take(&mut self, now: Time, input: Input) {
        let Some(reason) = self.machine.halted() else {
            self.on_input(now, input);
            return self.follow_notices(now);
        };
        if let Some(token) = input.token() {
            let error = Error::Stopped { reason: reason.into() };
            self.machine.reply(token, Err(error));
        }
    }

    /// What is to be done after the inputs taken since the last time, in order.
    #[must_use]
    pub fn flush(&mut self, now: Time) -> Outputs {
        if !self.is_halted() {
            self.run_raft(now);
        }
        if !self.is_halted() {
            self.machine.flush_state(now);
            self.begin_snapshot_when_due();
            self.machine.record_committed(self.machine.applied());
            self.machine.flush_log();
        }
        self.machine.take_outputs()
    }

    /// When [`Input::Timeout`] is due, if ever.
    #[must_use]
    pub fn next_timeout(&self) -> Option<Time> {
        if self.is_halted() {
            return None;
        }
        let timers = [
            self.raft.next_timeout(),
            self.applying.next_timeout(),
            self.leases.next_timeout(),
            self.machine.next_timeout(),
        ];
        timers.into_iter().flatten().min()
    }

    /// Whose data it holds.
    #[must_use]
    pub fn identity(&self) -> StoreIdentity {
        self.machine.identity()
    }

    /// The protocol core, to be looked at.
    #[must_use]
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// The protocol core's state at a glance.
    #[must_use]
    pub fn status(&self) -> RaftStatus {
        self.raft.status()
    }

    /// The log, to be looked at.
    #[must_use]
    pub fn wal(&self) -> &Wal {
        self.machine.wal()
    }

    /// The state after the last applied entry.
    #[must_use]
    pub fn keyspaces(&self) -> &Keyspaces {
        self.machine.keyspaces()
    }

    /// The files of streams' records, and how long each is once everything is written.
    pub fn record_files(&self) -> impl Iterator<Item = (FileName, u64)> {
        self.machine.record_files()
    }

    /// The last entry applied.
    #[must_use]
    pub fn applied(&self) -> LogIndex {
        self.machine.applied().index
    }

    /// The last entry applied, and its term.
    #[must_use]
    pub fn applied_position(&self) -> LogPosition {
        self.machine.applied()
    }

    /// Starts recording checksums of the applied log. Recording has no effect on the outputs.
    pub fn start_checksums(&mut self) {
        self.checksums = Checksums::start(self.machine.keyspaces());
    }

    /// Stops recording checksums and discards them.
    pub fn stop_checksums(&mut self) {
        self.checksums = Checksums::default();
    }

    /// Returns the checksum of the log up to `index`. A pending index is added to the recording.
    pub fn checksum_at(&mut self, index: LogIndex) -> Checksum {
        self.checksums.look_up(index, self.machine.keyspaces())
    }

    /// Whether every request taken is answered and everything appended is durable. A snapshot may
    /// still be on its way.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        let is_answered =
            self.requests.is_empty() && self.proposals.is_empty() && self.waiting.is_empty();
        self.is_halted() || (is_answered && self.machine.is_settled())
    }

    /// Whether a large snapshot from the leader is being read into memory. [`keyspaces`](Self::keyspaces) are empty
    /// meanwhile, and nothing counts as applied.
    #[must_use]
    pub fn is_loading(&self) -> bool {
        self.machine.is_loading()
    }

    /// Whether it has stopped for good.
    #[must_use]
    pub fn is_halted(&self) -> bool {
        self.machine.halted().is_some()
    }

    /// What was found at the start.
    #[must_use]
    pub fn recovery_report(&self) -> &RecoveryReport {
        &self.report
    }

    /// Whether the disk has all records, as far as the member knows, and has looked at every full file since the start.
    #[must_use]
    pub fn has_all_records(&self) -> bool {
        self.machine.has_all_records()
    }
}

/// Inputs.
impl Replica {
    fn on_input(&mut self, now: Time, input: Input) {
        match input {
            Input::ChangeMembership { token, change } => {
                let token = self.requests.add(token, Asked::Change);
                self.raft.handle(now, RaftInput::ChangeMembership { token, change });
            }
            Input::DiskDone { lane: DiskLane::Log, ticket } => self.on_log_done(now, ticket),
            Input::DiskDone { lane: DiskLane::Snapshot, ticket } => {
                self.machine.on_job_done(now, ticket);
            }
            // An fsync that failed may have dropped the bytes, and asking again would not tell: what is
            // on disk is known only after a restart has read it.
            Input::DiskFailed { reason: failure } => self.halt(&failure),
            Input::DiskRead { ticket, bytes } => self.machine.on_disk_read(now, ticket, bytes),
            Input::LeaseKeepAlive { token, lease } => {
                self.read(now, token, Read::LeaseKeepAlive(lease));
            }
            // Which leases there are is replicated: any member can say, once it is up to date.
            Input::LeaseKeys { token, lease } => {
                self.read(now, token, Read::Query(MachineQuery::LeaseKeys(lease)));
            }
            Input::LeaseList { token } => {
                self.read(now, token, Read::Query(MachineQuery::LeaseList))
            }
            Input::LeaseStatus { token, lease } => self.read(now, token, Read::LeaseStatus(lease)),
            Input::LogFull => self.on_log_full(now),
            Input::Propose { token, request } => self.proposer().on_propose(now, token, request),
            Input::Read { token, request, consistency } => {
                self.query(now, token, MachineQuery::Range(request), consistency);
            }
            Input::ReadRecords { token, keyspace, pick, bytes_max, consistency } => {
                self.query(
                    now,
                    token,
                    MachineQuery::Records { keyspace, selector: pick, bytes_max },
                    consistency,
                );
            }
            Input::Receive { from, message } => self.on_receive(now, from, message),
            Input::Snapshot { token } => self.machine.request_snapshot(token, self.is_up_to_date()),
            Input::SnapshotFailed { ticket, failure } => {
                self.machine.on_job_failed(now, ticket, failure, SPARE_LOG);
            }
            Input::Timeout => self.on_timeout(now),
            Input::TransferLeadership { token, to } => {
                let token = self.requests.add(token, Asked::Transfer);
                self.raft.handle(now, RaftInput::TransferLeadership { token, to });
            }
            Input::WatchClose { watch } => self.machine.close_watch(watch),
            Input::WatchCredit { watch, batches } => {
                self.machine.on_watch_credit(now, watch, batches);
            }
            Input::WatchOpen { token, watch, keyspace, range, from, credit } => {
                let watch =
                    MachineQuery::Watch(OpenWatchRequest { watch, keyspace, range, from, credit });
                self.query(now, token, watch, ReadConsistency::Linearizable);
            }
        }
    }

    fn on_log_done(&mut self, now: Time, batch: Ticket) {
        self.machine.on_log_done(now, batch);
        let durable = self.persists.on_durable(batch);
        self.report_durable(now, durable);
    }

    fn on_log_full(&mut self, now: Time) {
        if self.machine.on_log_full(now, SPARE_LOG) {
            self.begin_newer_snapshot();
            self.machine.prioritize_snapshot(now);
        }
    }

    fn on_receive(&mut self, now: Time, from: MemberId, message: RaftMessage) {
        match message.body {
            MessageBody::Records { keyspace, first, offset, bytes } => {
                self.machine.on_records_sent(
                    now,
                    from,
                    RecordFileLocation { keyspace, first, offset },
                    &bytes,
                );
            }
            MessageBody::RecordsWanted { keyspace, first, offset } => {
                self.machine
                    .on_records_wanted(from, RecordFileLocation { keyspace, first, offset });
            }
            _ => self.raft.handle(now, RaftInput::Receive { from, message }),
        }
        if let Some(denial) = self.raft.commit_conflict() {
            self.on_denial(now, denial);
        }
    }

    /// Stops before anything of the leader's reaches the log. What is committed is applied first: after a start,
    /// the state does not know its revisions yet.
    fn on_denial(&mut self, now: Time, denial: CommitConflict) {
        let last = denial.last.min(self.raft.status().durable);
        let unapplied = (self.applied().get() + 1..=last.get())
            .map_while(|index| self.raft.entry(LogIndex::new(index)).cloned());
        let entries: Vec<LogEntry> = unapplied.collect();
        if self.can_apply() {
            let Self { machine, proposals, leases, checksums, .. } = self;
            // An entry that can't be applied only shortens the list of revisions.
            let _ = (Applier { machine, proposals, leases, checksums }).apply_all(now, entries);
        }
        self.halt(&explain(denial, self.machine.keyspaces()));
    }

    /// Each timer knows whether it is due.
    fn on_timeout(&mut self, now: Time) {
        if self.raft.next_timeout().is_some_and(|due| due <= now) {
            self.raft.handle(now, RaftInput::Timeout);
        }
        self.expire_leases(now);
        self.machine.on_timeout(now);
    }

    fn expire_leases(&mut self, now: Time) {
        let expired = self.leases.take_expired(now);
        if !expired.is_empty()
            && !self.proposer().propose_own(now, Command::LeaseExpire { expired: expired.clone() })
        {
            self.leases.expire_later(now, &expired);
        }
    }

    fn query(
        &mut self,
        now: Time,
        token: RequestToken,
        query: MachineQuery,
        consistency: ReadConsistency,
    ) {
        match consistency {
            ReadConsistency::Linearizable => self.read(now, token, Read::Query(query)),
            ReadConsistency::Serializable => self.machine.serve(now, token, query),
        }
    }

    /// Serves `read` once the state holds everything that was acknowledged by now.
    fn read(&mut self, now: Time, token: RequestToken, read: Read) {
        if read.needs_leader() && !self.is_leader() {
            return self.machine.reply(token, Err(not_leader(&self.raft)));
        }
        let token = self.requests.add(token, Asked::Read(read));
        self.raft.handle(now, RaftInput::Read { token });
    }

    fn proposer(&mut self) -> Proposer<'_> {
        Proposer {
            proposals: &mut self.proposals,
            machine: &mut self.machine,
            raft: &mut self.raft,
        }
    }

    /// Stops for good, and tells everyone who waits.
    fn halt(&mut self, reason: &str) {
        self.requests.give_up_all(&mut self.machine, reason);
        for token in self.proposals.drain_tokens() {
            self.machine.reply(token, Err(Error::Unknown { reason: reason.into() }));
        }
        for token in self.waiting.drain() {
            self.machine.reply(token, Err(Error::Stopped { reason: reason.into() }));
        }
        self.machine.halt(reason);
    }
}

/// From Raft to the machine.
impl Replica {
    /// Lets the protocol core go on until it wants nothing more.
    fn run_raft(&mut self, now: Time) {
        if let Some(index) = self.applying.begin_step() {
            self.raft.handle(now, RaftInput::Applied { index });
        }
        loop {
            let outputs = self.raft.flush(now);
            if outputs.is_empty() {
                break;
            }
            self.carry_out(now, outputs);
            if self.is_halted() {
                return;
            }
        }
        // A snapshot that Raft did not want installed once it was durable takes up memory for
        // nothing: the log had come as far meanwhile.
        self.machine.drop_received_snapshot();
        self.follow_leadership(now);
        let Self { machine, leases, raft, waiting, .. } = self;
        Server { machine, leases, raft }.release(now, waiting);
    }

    /// Does what the protocol core wants, in order.
    fn carry_out(&mut self, now: Time, outputs: synod_raft::RaftOutputs) {
        for output in outputs {
            match output {
                RaftOutput::Apply { entries } if !self.can_apply() => {
                    self.applying.hold(entries);
                }
                RaftOutput::Apply { entries } => self.apply(now, entries),
                RaftOutput::Changed { token } => {
                    self.answer(token, Ok(MachineResponse::MembershipChanged))
                }
                RaftOutput::InstallSnapshot { snapshot } => {
                    self.install_snapshot(now, snapshot.position);
                }
                RaftOutput::Persist(persist) => {
                    let durable = self.persists.append(&mut self.machine, persist);
                    self.report_durable(now, durable);
                }
                RaftOutput::ReadReady { token, index } => self.on_read_ready(token, index),
                RaftOutput::ReadSnapshot { to, snapshot, offset, len } => {
                    self.machine.read_chunk(now, to, snapshot, offset, len);
                    self.follow_notices(now);
                }
                RaftOutput::Rejected { token, error: refusal } => self.on_refused(token, refusal),
                RaftOutput::Send { to, message, after } => self.send(to, message, after),
                RaftOutput::Transferred { token, to } => {
                    self.answer(token, Ok(MachineResponse::LeadershipTransferred { to }));
                }
                RaftOutput::WriteSnapshot { snapshot, offset, bytes } => {
                    self.machine.write_chunk(now, &snapshot, offset, &bytes);
                    self.follow_notices(now);
                }
            }
            if self.is_halted() {
                return;
            }
        }
    }

    fn can_apply(&self) -> bool {
        !self.machine.awaits_records() && !self.machine.is_loading()
    }

    fn apply(&mut self, now: Time, entries: Vec<LogEntry>) {
        let bytes: usize = entries.iter().map(|entry| entry.payload.size()).sum();
        let Self { machine, proposals, leases, checksums, .. } = self;
        if let Err(reason) =
            (Applier { machine, proposals, leases, checksums }).apply_all(now, entries)
        {
            self.halt(&reason);
        }
        let index = self.applied();
        if self.applying.note(now, index, bytes) {
            self.raft.handle(now, RaftInput::Applied { index });
        }
    }

    fn report_durable(&mut self, now: Time, ticket: Option<Ticket>) {
        if let Some(ticket) = ticket {
            self.raft.handle(now, RaftInput::Durable { ticket });
        }
    }

    fn send(&mut self, to: MemberId, message: RaftMessage, after: Option<Ticket>) {
        self.machine.send(to, message, self.persists.batch_before_send(after));
    }

    fn on_read_ready(&mut self, token: synod_raft::RaftToken, index: LogIndex) {
        if let Some((token, Asked::Read(read))) = self.requests.remove(token) {
            if self.applied() < index {
                mark!(ReplicaReadWaited);
            }
            self.waiting.push(index, token, read);
        }
    }

    fn on_refused(&mut self, token: synod_raft::RaftToken, refusal: RaftError) {
        match self.proposals.take(token) {
            Some(pending) => self.machine.reply(pending.token, Err(error_of(refusal))),
            None => self.answer(token, Err(error_of(refusal))),
        }
    }

    /// Answers a request that Raft was given, unless it was given up.
    fn answer(&mut self, token: synod_raft::RaftToken, result: Result<MachineResponse, Error>) {
        if let Some((token, _)) = self.requests.remove(token) {
            self.machine.reply(token, result);
        }
    }

    /// Whether this member leads, as far as it knows.
    fn is_leader(&self) -> bool {
        self.raft.role() == RaftRole::Leader
    }

    /// Leases run where the leader is, from the first entry of its own that it has applied: then
    /// its state holds every lease that was granted before.
    fn follow_leadership(&mut self, now: Time) {
        let is_leader = self.is_leader();
        if mem::replace(&mut self.leads, is_leader) && !is_leader {
            self.requests.give_up_leading(&mut self.machine, &not_leader(&self.raft));
        }
        let leads_in = is_leader.then(|| self.raft.status().term);
        let reign = leads_in.filter(|term| self.machine.applied().term == *term);
        match reign {
            None => self.leases.stop_all(),
            Some(term) => self.leases.start_all(now, term, self.machine.keyspaces().leases()),
        }
    }
}

/// From the machine to Raft, and snapshots.
impl Replica {
    fn follow_notices(&mut self, now: Time) {
        while let Some(notice) = self.machine.next_notice() {
            self.on_notice(now, notice);
        }
    }

    fn on_notice(&mut self, now: Time, notice: MachineNotice) {
        match notice {
            MachineNotice::ChunkRead { to, snapshot, offset, bytes } => {
                self.raft.handle(now, RaftInput::SnapshotChunk { to, snapshot, offset, bytes });
            }
            MachineNotice::Fatal { reason } => self.halt(&reason),
            MachineNotice::IncomingHeld { snapshot, held } => {
                self.raft.handle(now, RaftInput::SnapshotProgress { snapshot, stored_bytes: held });
            }
            MachineNotice::IncomingReceived { snapshot, is_intact } => {
                self.raft.handle(now, RaftInput::SnapshotReceived { snapshot, is_intact });
            }
            MachineNotice::IncomingRejected { until } => {
                self.raft.handle(now, RaftInput::SnapshotWriteFailed { until });
            }
            MachineNotice::RecordsArrived | MachineNotice::SnapshotLoaded => self.apply_held(now),
            MachineNotice::RecordsRead {
                to,
                location: RecordFileLocation { keyspace, first, offset },
                bytes,
            } => {
                self.tell(to, MessageBody::Records { keyspace, first, offset, bytes });
            }
            MachineNotice::RecordsWanted {
                to,
                location: RecordFileLocation { keyspace, first, offset },
            } => {
                self.tell(to, MessageBody::RecordsWanted { keyspace, first, offset });
            }
            MachineNotice::RetentionDue => self.drop_records(now),
            MachineNotice::SnapshotWritten(snapshot) => self.on_snapshot_cut(now, snapshot),
            MachineNotice::SnapshotCorrupt(index) => self.on_snapshot_damaged(now, index),
        }
    }

    fn apply_held(&mut self, now: Time) {
        for entries in self.applying.take_held() {
            if !self.is_halted() {
                self.apply(now, entries);
            }
        }
    }

    /// Sends what the protocol has no part in.
    fn tell(&mut self, to: MemberId, body: MessageBody) {
        self.send(to, RaftMessage { term: Term::ZERO, body }, None);
    }

    /// Only a leader drops records, and only of a state that has everything that was agreed before.
    fn drop_records(&mut self, now: Time) {
        if self.is_leader() && self.leases.is_running() {
            for command in self.machine.due_drops(now) {
                self.proposer().propose_own(now, command);
            }
        }
    }

    /// Whether a snapshot can be cut on request. A new leader has yet to apply what its log holds:
    /// one of the state before that would surprise whoever asks.
    fn is_up_to_date(&self) -> bool {
        !self.is_leader() || self.leases.is_running()
    }

    fn begin_snapshot_when_due(&mut self) {
        if self.is_up_to_date() {
            self.machine.start_requested_snapshot();
        }
        let is_due = self.machine.is_snapshot_due() || self.raft.status().needs_snapshot;
        if is_due && !self.machine.is_snapshot_paused() {
            self.begin_newer_snapshot();
        }
    }

    /// Begins a snapshot that no one asked for. A leader may need one before it can commit, and so
    /// apply, an entry of its own term.
    fn begin_newer_snapshot(&mut self) {
        // Not at the same entry again: Raft tells snapshots apart by their entries.
        if self.raft.status().snapshot.index < self.applied() {
            self.machine.start_snapshot();
        }
    }

    fn on_snapshot_cut(&mut self, now: Time, snapshot: SnapshotMeta) {
        self.mark_snapshot(now, snapshot.position);
        self.raft.handle(now, RaftInput::SnapshotCreated { snapshot });
    }

    /// Another snapshot takes the place of a damaged one. In an idle group that takes an entry to cut it at.
    fn on_snapshot_damaged(&mut self, now: Time, index: LogIndex) {
        if self.applied() == index {
            self.proposer().propose_own(now, Command::Noop);
        }
    }

    fn install_snapshot(&mut self, now: Time, position: LogPosition) {
        mark!(ReplicaSnapshotInstalled);
        self.machine.install_snapshot(now, position);
        // The snapshot has what these entries would have done.
        self.applying.take_held();
        self.leases.stop_all();
        self.mark_snapshot(now, position);
    }

    /// Notes in the log that a snapshot is durable, and removes what that makes spare.
    fn mark_snapshot(&mut self, now: Time, LogPosition { index, term }: LogPosition) {
        self.machine.append(Record::SnapshotMarker { index, term });
        self.machine.remove_old_files(now, SPARE_LOG);
    }
}
