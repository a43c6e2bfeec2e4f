//! The leader's side of log replication (Raft §5.3).
//!
//! Entries go out with the flush that follows them, to every follower whose window has room; what
//! comes in while a window is full goes together with the next message. So messages grow with the
//! load and nothing ever waits for a batch to fill. The leader's own disk works at the same time.
//!
//! Loss shows in two ways. A message behind a lost one does not fit, and is refused. And when
//! nothing follows, a heartbeat finds entries overdue and asks whether they came.

#![expect(
    clippy::redundant_closure_for_method_calls,
    reason = "a method's path fits one lifetime of its handler, and a closure fits all"
)]

use synod_base::{Bytes, LogPosition, MemberId, mark};

use crate::context::Context;
use crate::feed::Feed;
use crate::journal::Journal;
use crate::progress::State;
use crate::role::Leading;
use crate::timers::Timer;
use crate::{AppendOutcome, quorum};

/// Sends to all followers, and takes their answers.
pub(crate) struct Replicator<'a> {
    pub(crate) leading: &'a mut Leading,
    pub(crate) journal: &'a Journal,
    pub(crate) context: &'a mut Context,
}

impl Replicator<'_> {
    pub(crate) fn on_append_response(
        &mut self,
        from: MemberId,
        outcome: AppendOutcome,
        round: u64,
    ) {
        let Some(progress) = self.leading.progress.get_mut(from) else {
            mark!(RaftAnswerOfStranger);
            return;
        };
        if round > self.leading.round {
            mark!(RaftMessageAbsurd);
            return;
        }
        let is_round_news = round > progress.round;
        progress.round = progress.round.max(round);
        progress.pace.on_answered(round, self.context.now, &self.context.options);
        let log = self.journal.log();
        match outcome {
            AppendOutcome::Matched { last } if last > log.last().index => {
                mark!(RaftMessageAbsurd);
                progress.on_ahead(self.context.now, self.context.patience());
            }
            AppendOutcome::Matched { last } => {
                progress.time_flights(last, self.context.now, &self.context.options);
                self.leading.is_tally_stale |= progress.on_matched(last);
            }
            AppendOutcome::Mismatch { prev, hint, is_damaged } => {
                let next = log.last_not_above(hint).next();
                if is_damaged { progress.on_damage(next) } else { progress.on_mismatch(prev, next) }
            }
        }
        progress.on_contact(self.context.now, self.context.patience());
        if is_round_news {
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
        let Some(progress) = self.leading.progress.get_mut(to) else { return };
        let State::Snapshot(Some(send)) = &mut progress.state else { return };
        if send.position() != snapshot {
            return;
        }
        let Some(bytes) = bytes else {
            mark!(RaftSnapshotGone);
            if self.journal.snapshot().is_some_and(|newest| newest.position != snapshot) {
                progress.state = State::Snapshot(None);
            } else {
                send.pause();
            }
            return;
        };
        send.on_chunk_read(offset, bytes, self.journal, self.context);
    }

    pub(crate) fn on_snapshot_response(
        &mut self,
        from: MemberId,
        snapshot: LogPosition,
        next: u64,
        is_done: bool,
    ) {
        let Some(progress) = self.leading.progress.get_mut(from) else { return };
        progress.heard = self.context.now;
        if is_done && snapshot.index <= self.journal.commit() {
            // Its log stands at or behind a snapshot of what is committed.
            self.leading.is_tally_stale |= progress.on_matched(snapshot.index);
        } else if let State::Snapshot(Some(send)) = &mut progress.state {
            send.time_chunks(snapshot, next, &mut progress.pace, self.context);
            send.on_response(snapshot, next, self.journal, self.context);
        }
    }

    pub(crate) fn on_heartbeat_timeout(&mut self) {
        self.beat();
        self.feed_each(|feed| feed.look_for_loss());
    }

    /// Starts a round of heartbeats. Alone, a leader keeps silent.
    pub(crate) fn beat(&mut self) {
        self.start_round();
        if !self.leading.progress.is_empty() {
            self.context.start_timer(Timer::Heartbeat, self.context.options.heartbeat_interval);
        }
    }

    /// Sends a new round to everyone, and confirms it at once where nobody else votes.
    pub(crate) fn start_round(&mut self) {
        self.leading.round += 1;
        self.leading.rounds.push_back((self.leading.round, self.context.now));
        self.feed_each(|feed| feed.heartbeat());
        self.confirm_rounds();
    }

    /// Sends what the windows allow.
    pub(crate) fn flush(&mut self) {
        self.feed_each(|feed| feed.advance());
        if !self.context.timers.is_set(Timer::Heartbeat) && !self.leading.progress.is_empty() {
            // The first other member has just been added.
            self.beat();
        }
    }

    fn feed_each(&mut self, act: impl Fn(&mut Feed<'_>)) {
        let (round, journal) = (self.leading.round, self.journal);
        for (to, progress) in self.leading.progress.iter_mut() {
            act(&mut Feed { to, progress, round, journal, context: self.context });
        }
    }

    /// Looks which rounds a quorum has answered.
    fn confirm_rounds(&mut self) {
        let leading = &mut *self.leading;
        let answered = |member| {
            if member == self.context.id {
                return leading.round;
            }
            leading.progress.get(member).map_or(0, |progress| progress.round)
        };
        let confirmed = quorum::reached(self.journal.membership(), answered);
        leading.confirmed = leading.confirmed.max(confirmed);
        while leading.rounds.front().is_some_and(|(round, _)| *round <= leading.confirmed) {
            let (_, sent) = leading.rounds.pop_front().expect("there is a first round");
            leading.authority_at = sent;
        }
    }
}
