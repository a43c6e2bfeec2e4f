//! Checks that a session outlives its client's trust, and that the lock has one trusting holder.
//!
//! A client trusts its connection for two thirds of its timeout after each response. The session
//! must last five sixths from when the member sent it, which leaves a sixth for the network's delay.
//! If no member or link fails, a session also lasts its whole timeout after each request.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_base::Time;
use synod_record::{ClientId, Fault, OperatorAction, Script, Violation};
use synod_znode::SessionId;

use super::{LOCK_RECIPE, SESSION_END, violation};

#[derive(Debug)]
pub(super) struct SessionTracker {
    sessions: BTreeMap<SessionId, TrackedSession>,
    /// The largest drift of any clock.
    drift_ppm: u32,
    /// Whether every renewal reaches a leader, although leadership may move.
    are_renewals_reliable: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct TrackedSession {
    client: ClientId,
    timeout: Duration,
    /// The session must not expire before this time.
    alive_until: Time,
    ended_at: Option<Time>,
    /// Whether its client has ever requested its end.
    is_closing: bool,
    is_closed: bool,
    holds_lock: bool,
}

impl SessionTracker {
    pub(super) fn new(script: &Script) -> Self {
        let drift_ppm = script.clock.rate_ppm.iter().map(|rate| rate.unsigned_abs()).max();
        let is_transfer =
            |fault: &Fault| matches!(fault, Fault::Operator(OperatorAction::Transfer { .. }));
        let are_renewals_reliable = script.faults.iter().all(|fault| is_transfer(&fault.item))
            && script.network.loss_ppm + script.network.corrupt_ppm + script.disk.slow_ppm == 0
            && script.message_faults.is_empty();
        Self { sessions: BTreeMap::new(), drift_ppm: drift_ppm.unwrap_or(0), are_renewals_reliable }
    }

    pub(super) fn has_ended(&self, id: SessionId) -> bool {
        self.sessions.get(&id).is_some_and(|session| session.ended_at.is_some())
    }

    pub(super) fn on_connected(
        &mut self,
        id: SessionId,
        client: ClientId,
        timeout: Duration,
        sent_at: Time,
    ) -> Result<(), Violation> {
        let session = self.sessions.entry(id).or_default();
        (session.client, session.timeout) = (client, timeout);
        session.promise(sent_at, timeout * 5 / 6, self.drift_ppm)
    }

    pub(super) fn on_response(
        &mut self,
        id: SessionId,
        requested_at: Time,
        responded_at: Time,
    ) -> Result<(), Violation> {
        let session = self.sessions.entry(id).or_default();
        if self.are_renewals_reliable {
            session.promise(requested_at, session.timeout, self.drift_ppm)?;
        }
        session.promise(responded_at, session.timeout * 5 / 6, self.drift_ppm)
    }

    pub(super) fn on_closing(&mut self, id: SessionId) {
        self.sessions.entry(id).or_default().is_closing = true;
    }

    /// Records an expiry, or with `is_removed`, the deletion that follows an expiry or a close.
    pub(super) fn on_ended(
        &mut self,
        now: Time,
        id: SessionId,
        is_removed: bool,
    ) -> Result<(), Violation> {
        let session = self.sessions.entry(id).or_default();
        if session.ended_at.is_none() {
            (session.ended_at, session.is_closed) = (Some(now), is_removed && session.is_closing);
        }
        session.check_lifetime()
    }

    pub(super) fn on_lock(
        &mut self,
        now: Time,
        id: SessionId,
        held: bool,
    ) -> Result<(), Violation> {
        self.sessions.entry(id).or_default().holds_lock = held;
        let mut holders = self
            .sessions
            .values()
            .filter(|it| it.holds_lock && !it.is_closing && it.alive_until > now);
        let (Some(first), Some(second)) = (holders.next(), holders.next()) else { return Ok(()) };
        let problem = format!("and c{} both hold the lock at {now}", second.client);
        Err(violation(LOCK_RECIPE, first.client, &problem))
    }
}

impl TrackedSession {
    fn promise(&mut self, from: Time, time: Duration, drift_ppm: u32) -> Result<(), Violation> {
        // The member's clock may be slow, and the leader's fast. Timers count whole milliseconds.
        let clock_error = self.timeout * 2 * drift_ppm / 1_000_000 + Duration::from_millis(1);
        self.alive_until = self.alive_until.max(from + time.saturating_sub(clock_error));
        self.check_lifetime()
    }

    fn check_lifetime(&self) -> Result<(), Violation> {
        let Some(at) = self.ended_at.filter(|at| !self.is_closed && *at < self.alive_until) else {
            return Ok(());
        };
        let problem =
            format!("lost its session at {at}, but could trust it until {}", self.alive_until);
        Err(violation(SESSION_END, self.client, &problem))
    }
}
