//! Pull delivery: consumers fetch events and hold each under a lease until they acknowledge it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use synod_delivery::{DeliveryAttempt, DeliveryLease};
use synod_store::Position;
use tokio::sync::oneshot;

use crate::event::CloudEvent;

#[derive(Debug)]
pub(crate) struct PullRequest {
    pub(crate) subscription: String,
    /// The maximum number of events to return.
    pub(crate) count_max: usize,
    /// The time to wait for the first event.
    pub(crate) wait_ms: u64,
    /// The id of the requesting instance, if the client is one.
    pub(crate) instance: Option<String>,
    /// Receives the events. Dropped if the subscription does not exist.
    pub(crate) reply: oneshot::Sender<Vec<PulledEvent>>,
}

#[derive(Clone, Debug)]
pub struct PulledEvent {
    /// The event. Its `position` attribute identifies it in the acknowledgement.
    pub event: Arc<CloudEvent>,
    /// The attempt's number since the daemon started, from 1.
    pub attempt: u32,
}

/// Acknowledges pulled events.
#[derive(Debug)]
pub(crate) struct AckRequest {
    pub(crate) subscription: String,
    pub(crate) acks: Vec<(Position, Ack)>,
    /// The id of the requesting instance, if the client is one.
    pub(crate) instance: Option<String>,
    /// Receives the positions whose lease had expired. Dropped if the subscription does not exist.
    pub(crate) reply: oneshot::Sender<Vec<Position>>,
}

/// The outcome that a consumer reports for a pulled event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ack {
    /// Processing failed, and the event is retried.
    Failed,
    /// The consumer rejects the event permanently.
    Rejected,
    Accepted,
}

/// The ready events, leases and waiting requests of a pull subscription.
#[derive(Debug, Default)]
pub(super) struct PullQueue {
    ready: BTreeMap<Position, DeliveryAttempt>,
    leased: BTreeMap<Position, PullLease>,
    /// The waiting requests and their deadlines.
    waiters: VecDeque<(PullRequest, u64)>,
    live_instances: Arc<BTreeSet<String>>,
}

/// The lease on a pulled event.
#[derive(Debug)]
struct PullLease {
    /// The attempt, or `None` after a restart until the event is offered again.
    attempt: Option<DeliveryAttempt>,
    claim: DeliveryLease,
    /// Whether the holder has appeared in `live_instances`. A new instance may pull before it does.
    holder_seen: bool,
    /// An acknowledgement that arrived while `attempt` was `None`.
    deferred_ack: Option<Ack>,
}

/// The effect of an acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AckResult {
    /// The sender holds no lease on the event. Another consumer may.
    NotHolder,
    /// The acknowledgement ends this attempt.
    Applied(DeliveryAttempt),
    /// The acknowledgement is applied when the event is offered again.
    Deferred,
}

impl PullQueue {
    /// Creates a queue with the leases that the previous daemon granted.
    pub(super) fn new(claims: impl Iterator<Item = (Position, DeliveryLease)>) -> Self {
        let lease =
            |claim| PullLease { attempt: None, claim, holder_seen: true, deferred_ack: None };
        let leased = claims.map(|(position, claim)| (position, lease(claim)));
        Self { leased: leased.collect(), ..Self::default() }
    }

    /// Expires the leases whose holders have exited.
    pub(super) fn set_live_instances(&mut self, live_instances: &Arc<BTreeSet<String>>) {
        self.live_instances = Arc::clone(live_instances);
        for PullLease { claim, holder_seen, .. } in self.leased.values_mut() {
            let Some(holder) = claim.holders.first() else { continue };
            if live_instances.contains(holder) {
                *holder_seen = true;
            } else if *holder_seen {
                // `pop_expired` takes a zero deadline to mean that the holder has exited.
                claim.deadline_ms = 0;
            }
        }
    }

    /// Returns the leases to save for the next daemon.
    pub(super) fn leases(&self) -> impl Iterator<Item = (Position, &DeliveryLease)> {
        self.leased.iter().map(|(position, lease)| (*position, &lease.claim))
    }

    pub(super) fn is_leased(&self, position: Position) -> bool {
        self.leased.contains_key(&position)
    }

    /// Returns whether no event is leased.
    pub(super) fn is_idle(&self) -> bool {
        self.leased.is_empty()
    }

    /// Offers an event. If it is already leased, the holder keeps it, and any deferred
    /// acknowledgement is returned.
    pub(super) fn on_ready(&mut self, attempt: DeliveryAttempt) -> Option<Ack> {
        let Some(lease) = self.leased.get_mut(&attempt.position) else {
            self.ready.insert(attempt.position, attempt);
            return None;
        };
        lease.attempt = Some(attempt);
        let ack = lease.deferred_ack?;
        self.leased.remove(&attempt.position);
        Some(ack)
    }

    pub(super) fn on_clock_jump(&mut self, ahead_ms: u64) {
        self.leased
            .values_mut()
            .for_each(|lease| super::inherited_leases::postpone(&mut lease.claim, ahead_ms));
    }

    pub(super) fn on_pull(&mut self, now_ms: u64, pull: PullRequest) {
        let deadline_ms = now_ms.saturating_add(pull.wait_ms);
        self.waiters.push_back((pull, deadline_ms));
    }

    /// Handles an acknowledgement. From a consumer that has lost its lease, only a success counts.
    pub(super) fn on_ack(
        &mut self,
        position: Position,
        ack: Ack,
        sender: Option<&str>,
    ) -> AckResult {
        if let Some(lease) = self.leased.get_mut(&position) {
            let held_by_other = sender
                .is_some_and(|sender| lease.claim.holders.iter().any(|holder| holder != sender));
            if held_by_other && ack != Ack::Accepted {
                return AckResult::NotHolder;
            }
            let Some(attempt) = lease.attempt else {
                lease.deferred_ack = Some(ack);
                return AckResult::Deferred;
            };
            self.leased.remove(&position);
            return AckResult::Applied(attempt);
        }
        // The lease has expired or was lost in a daemon restart, and the event has not been pulled
        // since.
        let offered = self.ready.get(&position).copied();
        match offered.filter(|_| ack == Ack::Accepted) {
            Some(attempt) => {
                self.ready.remove(&position);
                AckResult::Applied(attempt)
            }
            None => AckResult::NotHolder,
        }
    }

    /// Ends a lease.
    pub(super) fn release(&mut self, position: Position) -> Option<DeliveryAttempt> {
        self.leased.remove(&position)?.attempt
    }

    /// Cancels the lease of an attempt that did not fit into its response. Returns the attempt to
    /// offer again.
    pub(super) fn cancel(&mut self, attempt: DeliveryAttempt) -> Option<DeliveryAttempt> {
        let current = self.leased.get(&attempt.position)?.attempt;
        if current.is_none_or(|current| current == attempt) {
            self.release(attempt.position)
        } else {
            None
        }
    }

    /// Forgets an event that was skipped.
    pub(super) fn remove(&mut self, position: Position) {
        self.ready.remove(&position);
        self.leased.remove(&position);
    }

    /// Removes an expired lease, and returns its attempt with the failure reason.
    pub(super) fn pop_expired(&mut self, now_ms: u64) -> Option<(DeliveryAttempt, String)> {
        loop {
            // This includes leases with a deferred acknowledgement whose event was not offered
            // again in time.
            let is_expired = |lease: &PullLease| lease.claim.deadline_ms <= now_ms;
            let expired = self.leased.iter().find(|(_, lease)| is_expired(lease));
            let (&position, PullLease { claim, .. }) = expired?;
            let reason = match claim.holders.first().filter(|_| claim.deadline_ms == 0) {
                Some(holder) => format!("was pulled by {holder}, which has exited"),
                None => "was pulled and not acknowledged in time".to_owned(),
            };
            // An event without an attempt becomes ready when it is offered again.
            if let Some(attempt) = self.release(position) {
                return Some((attempt, reason));
            }
        }
    }

    /// Leases ready events to the oldest waiting request. If none is ready, returns a timed-out
    /// request with no events.
    pub(super) fn serve(
        &mut self,
        now_ms: u64,
        lease_ms: u64,
    ) -> Option<(PullRequest, Vec<DeliveryAttempt>)> {
        self.waiters.retain(|(pull, _)| !pull.reply.is_closed());
        if self.ready.is_empty() {
            let index = self.waiters.iter().position(|(_, deadline_ms)| *deadline_ms <= now_ms)?;
            return Some((self.waiters.remove(index)?.0, Vec::new()));
        }
        let (pull, _) = self.waiters.pop_front()?;
        let holder_seen =
            pull.instance.as_ref().is_some_and(|holder| self.live_instances.contains(holder));
        let holders: Arc<[String]> = pull.instance.iter().cloned().collect();
        let mut attempts = Vec::new();
        while attempts.len() < pull.count_max.max(1)
            && let Some((position, next)) = self.ready.pop_first()
        {
            let deadline_ms = now_ms.saturating_add(lease_ms);
            let claim =
                DeliveryLease { sent_ms: now_ms, deadline_ms, holders: Arc::clone(&holders) };
            let lease = PullLease { attempt: Some(next), claim, holder_seen, deferred_ack: None };
            self.leased.insert(position, lease);
            attempts.push(next);
        }
        Some((pull, attempts))
    }

    /// Returns the next time at which a lease expires or a request times out.
    pub(super) fn next_wakeup_ms(&self) -> Option<u64> {
        let leases = self.leased.values().map(|lease| lease.claim.deadline_ms);
        leases.chain(self.waiters.iter().map(|(_, deadline_ms)| *deadline_ms)).min()
    }

    /// Drops the attempts when the subscription restarts. Leases and waiting requests remain.
    pub(super) fn reset(&mut self) {
        self.ready.clear();
        self.leased.values_mut().for_each(|lease| lease.attempt = None);
    }
}
