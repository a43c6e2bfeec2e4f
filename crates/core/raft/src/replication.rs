//! The leader's side of log replication (Raft §5.3).
//!
//! Each flush sends new entries to every follower whose window is not full. Entries that arrive
//! while a window is full share the next message. Messages therefore grow with the load, and
//! nothing waits for a batch to fill. The leader writes to its own disk in parallel.
//!
//! Loss is detected in two ways. The follower rejects a message that follows a lost one. If no
//! message follows, the leader probes for overdue entries at a heartbeat.

#![expect(
    clippy::redundant_closure_for_method_calls,
    reason = "a method path fixes the handler's lifetime, while a closure is generic over it"
)]

use synod_base::{Bytes, LogPosition, MemberId, mark};

use crate::context::RaftContext;
use crate::journal::RaftJournal;
use crate::peer_sender::PeerSender;
use crate::progress::ReplicationState;
use crate::role::LeaderState;
use crate::timers::RaftTimer;
use crate::{AppendOutcome, quorum};

/// Sends to all followers and handles their replies.
pub(crate) struct Replicator<'a> {
    pub(crate) leader_state: &'a mut LeaderState,
    pub(crate) journal: &'a RaftJournal,
    pub(crate) context: &'a mut RaftContext,
}

impl Replicator<'_> {
    pub(crate) fn on_append_response(
        &mut self,
        from: MemberId,
        outcome: AppendOutcome,
        round: u64,
    ) {
        let Some(progress) = self.leader_state.progress.get_mut(from) else {
            mark!(RaftReplyFromNonMember);
            return;
        };
        if round > self.leader_state.round {
            mark!(RaftMessageInvalid);
            return;
        }
        let is_new_round = round > progress.round;
        progress.round = progress.round.max(round);
        progress.pacer.on_acked(round, self.context.now, &self.context.options);
        let log = self.journal.log();
        match outcome {
            AppendOutcome::Matched { last } if last > log.last().index => {
                mark!(RaftMessageInvalid);
                progress.on_follower_ahead(self.context.now, self.context.reply_timeout());
            }
            AppendOutcome::Matched { last } => {
                progress.record_rtts(last, self.context.now, &self.context.options);
                self.leader_state.needs_commit_check |= progress.on_matched(last);
            }
            AppendOutcome::Mismatch { prev, hint, has_lost_entries } => {
                let next = log.last_possible_match(hint).next();
                if has_lost_entries {
                    progress.on_entries_lost(next);
                } else {
                    progress.on_mismatch(prev, next);
                }
            }
        }
        progress.on_contact(self.context.now, self.context.reply_timeout());
        if is_new_round {
            self.confirm_rounds();
        }
    }

    pub(crate) fn on_chunk_read(
        &mut self,
        to: MemberId,
        snapshot: LogPosition,
        offset: u64,
        bytes: Option<Bytes>,
    ) {
        let Some(progress) = self.leader_state.progress.get_mut(to) else { return };
        let ReplicationState::Snapshot(Some(sender)) = &mut progress.state else { return };
        if sender.position() != snapshot {
            return;
        }
        let Some(bytes) = bytes else {
            mark!(RaftSnapshotGone);
            if self.journal.snapshot().is_some_and(|newest| newest.position != snapshot) {
                progress.state = ReplicationState::Snapshot(None);
            } else {
                sender.pause();
            }
            return;
        };
        sender.on_chunk_read(offset, bytes, self.journal, self.context);
    }

    pub(crate) fn on_snapshot_response(
        &mut self,
        from: MemberId,
        snapshot: LogPosition,
        next: u64,
        is_done: bool,
    ) {
        let Some(progress) = self.leader_state.progress.get_mut(from) else { return };
        progress.last_seen = self.context.now;
        if is_done && snapshot.index <= self.journal.commit() {
            // The follower's log has reached the snapshot, which covers only committed entries.
            self.leader_state.needs_commit_check |= progress.on_matched(snapshot.index);
        } else if let ReplicationState::Snapshot(Some(sender)) = &mut progress.state {
            sender.record_rtts(snapshot, next, &mut progress.pacer, self.context);
            sender.on_response(snapshot, next, self.journal, self.context);
        }
    }

    pub(crate) fn on_heartbeat_timeout(&mut self) {
        self.send_heartbeats();
        self.for_each_peer(|peer| peer.check_for_loss());
    }

    /// Starts a heartbeat round and, if there are other members, schedules the next one.
    pub(crate) fn send_heartbeats(&mut self) {
        self.start_round();
        if !self.leader_state.progress.is_empty() {
            self.context.start_timer(RaftTimer::Heartbeat, self.context.options.heartbeat_interval);
        }
    }

    /// Sends a new round to all followers. A sole voter confirms it immediately.
    pub(crate) fn start_round(&mut self) {
        self.leader_state.round += 1;
        self.leader_state.pending_rounds.push_back((self.leader_state.round, self.context.now));
        self.for_each_peer(|peer| peer.heartbeat());
        self.confirm_rounds();
    }

    /// Sends as much as each follower's window allows.
    pub(crate) fn flush(&mut self) {
        self.for_each_peer(|peer| peer.advance());
        if !self.context.timers.is_set(RaftTimer::Heartbeat)
            && !self.leader_state.progress.is_empty()
        {
            // The first other member has just been added.
            self.send_heartbeats();
        }
    }

    fn for_each_peer(&mut self, action: impl Fn(&mut PeerSender<'_>)) {
        let (round, journal) = (self.leader_state.round, self.journal);
        for (to, progress) in self.leader_state.progress.iter_mut() {
            action(&mut PeerSender { to, progress, round, journal, context: self.context });
        }
    }

    /// Confirms the rounds that a quorum has acknowledged.
    fn confirm_rounds(&mut self) {
        let leader_state = &mut *self.leader_state;
        let acked_round = |member| {
            if member == self.context.id {
                return leader_state.round;
            }
            leader_state.progress.get(member).map_or(0, |progress| progress.round)
        };
        let confirmed = quorum::highest_reached(self.journal.membership(), acked_round);
        leader_state.confirmed_round = leader_state.confirmed_round.max(confirmed);
        while leader_state
            .pending_rounds
            .front()
            .is_some_and(|(round, _)| *round <= leader_state.confirmed_round)
        {
            let (_, sent_at) =
                leader_state.pending_rounds.pop_front().expect("there is a first round");
            leader_state.confirmed_at = sent_at;
        }
    }
}
