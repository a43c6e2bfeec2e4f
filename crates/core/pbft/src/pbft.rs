//! The top-level state machine, which dispatches each input to a protocol component.

use alloc::vec::Vec;
use core::mem;

use synod_base::{Bytes, MemberId, Time};

use crate::checkpoints::Checkpoints;
use crate::context::PbftContext;
use crate::decisions::DecisionLog;
use crate::epochs::{EpochChain, Handover};
use crate::failure_detector::FailureDetector;
use crate::hash::Hash;
use crate::input::PbftInput;
use crate::keys::{PublicKey, Signer};
use crate::ledger::Ledger;
use crate::message::{PbftMessage, PbftStatus};
use crate::numbers::{Sequence, View};
use crate::options::PbftOptions;
use crate::ordering::{Orderer, OrderingState};
use crate::output::{PbftEvent, PbftOutput, PbftOutputs};
use crate::overview::PbftOverview;
use crate::peers::PeerTracker;
use crate::pending::{RequestQueue, RequestSource};
use crate::record::JournalRecord;
use crate::recovery::{PbftStartState, RecoveredComponents};
use crate::reply::SignedReply;
use crate::snapshot::PbftSnapshot;
use crate::transfer::StateTransfer;
use crate::view_change::NewView;
use crate::views::ViewState;

/// The protocol state of one member of a PBFT cluster.
#[derive(Debug)]
pub struct Pbft {
    context: PbftContext,
    checkpoints: Checkpoints,
    decisions: DecisionLog,
    ordering: OrderingState,
    peers: PeerTracker,
    pending: RequestQueue,
    detector: FailureDetector,
    transfer: StateTransfer,
    views: ViewState,
    /// The last time this member executed a batch or was idle.
    last_progress: Time,
    next_tick: Time,
}

impl Pbft {
    /// Starts a member. The first [`flush`](Self::flush) returns its initial outputs.
    ///
    /// # Panics
    /// Panics if the window is shorter than three checkpoint periods.
    #[must_use]
    pub fn open(now: Time, options: PbftOptions, start_state: PbftStartState) -> Self {
        assert!(
            options.window >= 3 * options.checkpoint_period,
            "the window must span at least three checkpoint periods"
        );
        let RecoveredComponents { context, checkpoints, decisions, ordering, views, snapshot } =
            start_state.replay(now, options);
        let mut pbft = Self {
            context,
            checkpoints,
            decisions,
            ordering,
            peers: PeerTracker::default(),
            pending: RequestQueue::default(),
            detector: FailureDetector::new(now),
            transfer: StateTransfer::default(),
            views,
            last_progress: now,
            next_tick: now,
        };
        pbft.resume(snapshot);
        pbft
    }

    /// Calls [`handle`](Self::handle), then [`flush`](Self::flush).
    pub fn step(&mut self, now: Time, input: PbftInput) -> PbftOutputs {
        self.handle(now, input);
        self.flush(now)
    }

    /// Handles one input and buffers its outputs until the next [`flush`](Self::flush). Requests
    /// handled between two flushes are verified together and share a batch.
    pub fn handle(&mut self, now: Time, input: PbftInput) {
        self.context.now = now;
        match input {
            PbftInput::Clock { wall } => self.context.clock_reading = (now, wall),
            PbftInput::Durable { ticket } => {
                let compact_before = self.context.journal.on_durable(ticket);
                self.context
                    .outputs
                    .extend(compact_before.map(|before| PbftOutput::Compact { before }));
                self.send_durable_votes();
            }
            PbftInput::Executed => self.decisions.on_executed(),
            PbftInput::Receive { from, message } => self.on_receive(from, message),
            PbftInput::Request(request) => self.pending.on_request(request, RequestSource::Client),
            PbftInput::SnapshotChunk { to, sequence, offset, bytes } => {
                self.context.send(to, PbftMessage::Chunk { sequence, offset, bytes });
            }
            PbftInput::SnapshotCreated(snapshot) => self.on_snapshot(snapshot),
            PbftInput::SnapshotPersisted { sequence, is_durable } => {
                if let Some((snapshot, ledger)) = self.transfer.on_persisted(sequence, is_durable) {
                    self.install_snapshot(snapshot, ledger);
                }
            }
            PbftInput::SnapshotRead { sequence, contents } => {
                self.transfer.on_read(&mut self.context, sequence, contents);
            }
            PbftInput::Submit(request) => self.pending.on_request(request, RequestSource::Local),
            PbftInput::Timeout if self.next_tick <= now => self.on_tick(),
            PbftInput::Timeout => {}
        }
    }

    /// Advances the protocol and returns all outputs since the last flush, in order.
    #[must_use]
    pub fn flush(&mut self, now: Time) -> PbftOutputs {
        self.context.now = now;
        self.pending.check_arrivals(&mut self.context, self.decisions.ledger());
        self.execute();
        self.send_durable_votes();
        if let Some(handover) = self.checkpoints.handover() {
            self.on_handover(&handover);
        }
        self.ordering.prune(self.checkpoints.low_watermark(), &self.decisions);
        if self.context.is_voter() {
            self.maybe_change_view();
            if let Some(new_view) = self.views.make_new_view(&self.context) {
                self.start_view(&new_view);
            }
            // Propose only after the peers have reported their progress. A primary that was
            // mistakenly started on an empty disk would otherwise reuse sequence numbers.
            if let Some(last_decided) =
                self.peers.confirmed_executed(&self.context.committee().roster)
            {
                self.orderer().propose(last_decided);
            }
            self.watch_primary();
        }
        mem::take(&mut self.context.outputs)
    }

    /// Returns the time at which [`PbftInput::Timeout`] is due.
    #[must_use]
    pub fn next_timeout(&self) -> Time {
        self.next_tick
    }

    #[must_use]
    pub fn epochs(&self) -> &EpochChain {
        &self.context.epochs
    }

    #[must_use]
    pub fn signer(&self) -> &dyn Signer {
        &*self.context.signer
    }

    /// Returns the wall-clock time as of the last input.
    #[must_use]
    pub fn wall_time(&self) -> Time {
        self.context.wall_time()
    }

    /// Returns whether a request with this digest waits to be executed. A session's newer request
    /// replaces its older one.
    #[must_use]
    pub fn is_pending(&self, client: PublicKey, session: u64, digest: Hash) -> bool {
        self.pending.digest_of(client, session) == Some(digest)
    }

    /// Signs the results of an executed batch, given as (request digest, result) pairs.
    #[must_use]
    pub fn sign_replies(
        &self,
        sequence: Sequence,
        results: Vec<(Hash, Bytes)>,
    ) -> Vec<SignedReply> {
        SignedReply::sign_all(
            self.signer(),
            self.context.committee(),
            self.context.id,
            sequence,
            results,
        )
    }

    #[must_use]
    pub fn status(&self) -> PbftStatus {
        PbftStatus {
            epoch: self.context.committee().epoch,
            view: self.views.view(),
            is_active: self.views.active_view().is_some(),
            suspects: self.suspects_primary(),
            is_stalled: self.is_stalled(),
            stable: self.checkpoints.low_watermark(),
            executed: self.decisions.executed(),
        }
    }

    #[must_use]
    pub fn overview(&self) -> PbftOverview {
        let ledger = self.decisions.ledger();
        PbftOverview {
            id: self.context.id,
            is_voter: self.context.is_voter(),
            status: self.status(),
            primary: self.primary(),
            time: ledger.time(),
            wall: self.wall_time(),
            timeout: self.detector.timeout(&self.context.options),
            pending: self.pending.len(),
            stable: self.checkpoints.stable().cloned(),
            committed: self.decisions.certificate(ledger.sequence()).cloned(),
            endorsements: ledger.endorsements().collect(),
            evidence: self.context.evidence.values().copied().collect(),
            peers: self.peers.overview(self.context.now),
        }
    }

    /// Resends the messages from before the restart. They all wait for the first new record,
    /// because the recovered records may exist only in the page cache.
    fn resume(&mut self, snapshot: Option<PbftSnapshot>) {
        self.context.append_record(JournalRecord::Started);
        // The operator may have given handovers that the journal lacks.
        self.context
            .permanent_records()
            .into_iter()
            .for_each(|record| self.context.append_record(record));
        if let Some(snapshot) = snapshot {
            self.transfer.add_snapshot(snapshot);
            self.checkpoints.on_checkpoint_executed(&mut self.context, self.decisions.ledger());
        }
        if !self.context.is_voter() {
            return;
        }
        self.views.resume(&mut self.context);
        self.orderer().resume();
        if let Some(new_view) = self.views.active_new_view().cloned() {
            // A crash may have preserved the new-view record but lost the records derived from it.
            self.carry_over(&new_view);
        }
    }

    /// Sends the votes whose records are durable, and counts them locally.
    fn send_durable_votes(&mut self) {
        while let Some(message) = self.context.journal.release() {
            self.context.broadcast(&message);
            self.views.on_message_durable(&message);
            self.on_message(self.context.id, message);
        }
    }

    fn on_receive(&mut self, from: MemberId, message: PbftMessage) {
        if from == self.context.id {
            return;
        }
        if self.context.committee().roster.member(from).is_some() {
            self.on_message(from, message);
        } else if let PbftMessage::Handover(handover) = message {
            // An unknown sender may belong to a newer roster. A handover carries its own proof, so
            // accept it from any sender.
            self.on_handover(&handover);
        }
    }

    fn on_message(&mut self, from: MemberId, message: PbftMessage) {
        let Self { context, checkpoints, decisions, transfer, .. } = self;
        match message {
            PbftMessage::Batch { sequence, batch } => decisions.on_batch(context, sequence, &batch),
            PbftMessage::Checkpoint(signed) => checkpoints.on_vote(context, signed),
            PbftMessage::Chunk { sequence, offset, bytes } => {
                transfer.on_chunk(context, from, (sequence, offset), bytes);
            }
            PbftMessage::Commit(signed) => self.orderer().on_commit(signed),
            PbftMessage::Decisions(batches) => {
                if decisions.on_decisions(context, batches)
                    && let after = decisions.complete_until()
                    && self.peers.has_more(from, after)
                {
                    context.send(from, PbftMessage::FetchDecisions { after });
                }
            }
            PbftMessage::Evidence(evidence) => context.record_evidence(evidence),
            PbftMessage::Handover(handover) => self.on_handover(&handover),
            PbftMessage::NewView(new_view) => {
                if context.is_voter() && self.views.accepts(context, &new_view) {
                    self.start_view(&new_view);
                }
            }
            PbftMessage::Offer(offer) => transfer.on_offer(context, from, offer),
            PbftMessage::Prepare { signed, proposal } => {
                self.orderer().on_prepare(signed, proposal);
            }
            PbftMessage::PrePrepare { signed, batch } => {
                self.orderer().on_pre_prepare(signed, batch);
            }
            PbftMessage::Request(request) => self.pending.on_request(request, RequestSource::Peer),
            PbftMessage::Stable(certificate) => checkpoints.on_stable(context, &certificate),
            PbftMessage::Status(status) => self.on_status(from, &status),
            PbftMessage::ViewChange(change) => self.views.on_view_change(context, change),
            PbftMessage::FetchBatch { .. }
            | PbftMessage::FetchChunk { .. }
            | PbftMessage::FetchDecisions { .. }
                if !self.peers.allow_fetch(from) => {}
            PbftMessage::FetchBatch { sequence, digest } => {
                let batch = decisions.batch(sequence, digest);
                if let Some(batch) = batch.or(self.ordering.batch(sequence, digest)) {
                    context.send(from, PbftMessage::Batch { sequence, batch: batch.clone() });
                }
            }
            PbftMessage::FetchChunk { sequence, offset } => {
                transfer.on_fetch_chunk(context, from, sequence, offset);
            }
            PbftMessage::FetchDecisions { after } => {
                match decisions.executed_after(&context.options, after) {
                    batches if batches.is_empty() => transfer.offer(context, from, after),
                    batches => context.send(from, PbftMessage::Decisions(batches)),
                }
            }
        }
    }

    /// Resends the messages that a peer is missing according to its status.
    fn on_status(&mut self, from: MemberId, peer_status: &PbftStatus) {
        let is_stalled = peer_status.is_stalled || self.is_stalled();
        let context = &mut self.context;
        if !self.peers.on_status(context.now, from, *peer_status, context.options.resend_after()) {
            return;
        }
        for handover in context.epochs.handovers_from(peer_status.epoch).to_vec() {
            context.send(from, PbftMessage::Handover(handover));
        }
        if peer_status.epoch != context.committee().epoch {
            return;
        }
        self.checkpoints.resend(context, from, peer_status.stable);
        self.views.resend(context, from, peer_status);
        if is_stalled && self.views.active_view() == Some(peer_status.view) {
            self.ordering.resend(context, from, peer_status.view, peer_status.executed);
        }
    }

    fn on_tick(&mut self) {
        let now = self.context.now;
        self.next_tick = now + self.context.options.tick;
        self.pending.drop_invalid(&self.context, self.decisions.ledger());
        self.pending.relay_overdue(&mut self.context);
        self.decisions.fetch_missing_batches(&mut self.context);
        let after = self.decisions.complete_until();
        self.transfer.on_tick(&mut self.context, after);
        if let Some(member) = self.peers.on_tick(after) {
            self.context.send(member, PbftMessage::FetchDecisions { after });
        }
        if self.pending.len() == 0 && !self.ordering.has_proposals_in_flight() {
            self.last_progress = now;
        }
        self.context.broadcast(&PbftMessage::Status(self.status()));
    }

    fn execute(&mut self) {
        let Self { context, decisions, .. } = self;
        let Some((batch, execution)) = decisions.execute_next(&context.options) else { return };
        if let Some(oldest) = self.pending.oldest_arrival() {
            self.detector.on_executed(&context.options, context.now.since(oldest));
        }
        self.pending.on_executed(&batch);
        self.last_progress = context.now;
        if let Some(ledger) = &execution.checkpoint {
            self.checkpoints.on_checkpoint_executed(context, ledger);
        }
        context.outputs.push(PbftOutput::Execute(execution));
    }

    /// Starts a change to the highest view that f + 1 members want, since one of them is honest
    /// (§4.5.2).
    fn maybe_change_view(&mut self) {
        let committee = self.context.committee();
        let own_status = self.status();
        // Returns a member's current and desired view.
        let views_of = |member: MemberId| {
            let status = self.peers.status(member, committee.epoch);
            let status = if member == self.context.id { Some(&own_status) } else { status };
            let view = status.map_or(View::ZERO, |status| status.view);
            let desired = view.plus(u64::from(status.is_some_and(|status| status.suspects)));
            let announced = self.views.announced_by(member);
            (view.max(announced), desired.max(announced))
        };
        let mut views: Vec<_> =
            committee.roster.members().iter().map(|it| views_of(it.id)).collect();
        views.sort_unstable_by_key(|(_, desired)| core::cmp::Reverse(*desired));
        let desired = views[committee.roster.max_faulty()].1;
        let left_old_view_count = views.iter().filter(|(view, _)| *view >= own_status.view).count();
        if desired > own_status.view {
            self.leave_view(desired);
        } else if !own_status.is_active && left_old_view_count >= committee.roster.quorum() {
            self.detector.on_quorum_left(self.context.now);
        }
    }

    fn leave_view(&mut self, next_view: View) {
        let stable = self.checkpoints.stable().cloned();
        let prepared = self.ordering.prepared_certificates(self.checkpoints.low_watermark());
        self.views.leave(&mut self.context, next_view, stable, prepared);
        self.ordering.on_view_ended();
        self.detector.on_view_left(&self.context.options);
    }

    fn start_view(&mut self, new_view: &NewView) {
        self.views.start(&mut self.context, new_view.clone());
        self.ordering.on_view_ended();
        self.pending.on_new_view();
        self.detector.on_view_started(self.context.now);
        self.carry_over(new_view);
    }

    /// Adopts the stable checkpoint and the proposals that `new_view` carries over from earlier
    /// views.
    fn carry_over(&mut self, new_view: &NewView) {
        if let Some(stable) = new_view.stable() {
            self.checkpoints.adopt(&mut self.context, stable);
        }
        self.orderer().on_new_view(&new_view.proposals);
    }

    /// Measures the primary's pace. A backup that starts waiting forwards a request to the primary,
    /// so that a client cannot make the primary look slow by withholding it.
    fn watch_primary(&mut self) {
        let primary = self.primary();
        let is_backup = self.views.active_view().is_some() && primary != self.context.id;
        let is_waiting = is_backup
            && !self.ordering.has_proposals_in_flight()
            && self.pending.first_unproposed().is_some();
        if self.detector.on_waiting(&self.context.options, self.context.now, is_waiting)
            && let Some(request) = self.pending.first_unproposed()
        {
            self.context.send(primary, PbftMessage::Request(request.clone()));
        }
    }

    fn suspects_primary(&self) -> bool {
        let PbftContext { options, now, .. } = &self.context;
        if self.context.has_equivocated(self.primary()) {
            return true;
        }
        if self.views.active_view().is_none() {
            return self.detector.suspects_next_primary(options, *now);
        }
        // Delays in the local state machine are not the primary's fault.
        let is_behind =
            self.transfer.is_fetching() || (self.decisions.is_executing() && self.is_stalled());
        !is_behind && self.detector.suspects_primary(options, *now, self.pending.oldest_arrival())
    }

    fn is_stalled(&self) -> bool {
        self.context.now.since(self.last_progress) >= self.context.options.resend_after()
    }

    /// Starts the next epoch in view 0 if the handover is valid.
    fn on_handover(&mut self, handover: &Handover) {
        let context = &mut self.context;
        let old_roster = context.committee().roster.clone();
        if !context.epochs.extend(&*context.signer, handover) {
            return;
        }
        context.append_record(JournalRecord::Handover(handover.clone()));
        // Send the handover before any vote of the new epoch, and to removed members too.
        let message = PbftMessage::Handover(handover.clone());
        context.broadcast(&message);
        let leaving =
            old_roster.members().iter().filter(|it| handover.roster.member(it.id).is_none());
        leaving.for_each(|member| context.send(member.id, message.clone()));
        context.emit(PbftEvent::EpochStarted { epoch: context.committee().epoch });
        self.checkpoints = Checkpoints::new(context);
        self.decisions.on_handover(context.committee().start);
        self.ordering = OrderingState::default();
        self.peers.on_handover(&handover.roster);
        self.pending.drop_invalid(context, self.decisions.ledger());
        self.pending.on_new_view();
        self.detector.on_view_started(context.now);
        self.transfer.on_handover();
        self.views = ViewState::default();
    }

    fn install_snapshot(&mut self, snapshot: PbftSnapshot, ledger: Ledger) {
        if snapshot.sequence > self.decisions.executed() {
            self.context.outputs.push(PbftOutput::InstallSnapshot(snapshot.clone()));
            self.checkpoints.on_checkpoint_executed(&mut self.context, &ledger);
            self.pending.drop_invalid(&self.context, &ledger);
            self.decisions.install(ledger);
            self.on_snapshot(snapshot);
        }
    }

    /// Registers a snapshot, and compacts the decisions and records that the previous snapshot
    /// covers.
    fn on_snapshot(&mut self, snapshot: PbftSnapshot) {
        let Some(previous_snapshot) = self.transfer.add_snapshot(snapshot) else { return };
        self.decisions.compact(previous_snapshot);
        let first_rewritten = self.context.journal.next_ticket();
        let mut records = self.context.permanent_records();
        records.extend(self.checkpoints.stable().cloned().map(JournalRecord::Stable));
        records.extend(self.views.journal_record());
        // A restart continues from the journal's last ticket, so one record must remain.
        records.push(JournalRecord::Started);
        records.into_iter().for_each(|record| self.context.append_record(record));
        self.context.journal.schedule_compaction(
            previous_snapshot.min(self.checkpoints.low_watermark()),
            first_rewritten,
        );
    }

    fn primary(&self) -> MemberId {
        self.context.committee().roster.primary(self.views.view()).id
    }

    fn orderer(&mut self) -> Orderer<'_> {
        Orderer {
            active_view: self.views.active_view().filter(|_| self.context.is_voter()),
            timeout: self.detector.timeout(&self.context.options),
            state: &mut self.ordering,
            context: &mut self.context,
            checkpoints: &self.checkpoints,
            decisions: &mut self.decisions,
            pending: &mut self.pending,
        }
    }
}
