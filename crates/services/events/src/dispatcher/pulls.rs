//! Events that are fetched by whoever wants them, each under a lease until it is acknowledged.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use synod_delivery::{DeliveryAttempt, DeliveryLease};
use synod_store::Position;
use tokio::sync::oneshot;

use crate::event::CloudEvent;

/// Somebody who wants events.
#[derive(Debug)]
pub(crate) struct PullRequest {
    pub(crate) subscription: String,
    /// The most events at once.
    pub(crate) count_max: usize,
    /// How long to wait for the first one.
    pub(crate) wait_ms: u64,
    /// The id of the instance that pulls, if it is one.
    pub(crate) instance: Option<String>,
    /// The events; dropped when there is no such subscription.
    pub(crate) reply: oneshot::Sender<Vec<PulledEvent>>,
}

#[derive(Clone, Debug)]
pub struct PulledEvent {
    /// The event, with its position, which acknowledges it.
    pub event: Arc<CloudEvent>,
    /// Counts the attempts since the daemon began, from 1.
    pub attempt: u32,
}

/// What became of events that were pulled.
#[derive(Debug)]
pub(crate) struct AckRequest {
    pub(crate) subscription: String,
    pub(crate) acks: Vec<(Position, Ack)>,
    /// The id of the instance that says so, if it is one.
    pub(crate) instance: Option<String>,
    /// Those whose lease had ended; dropped when there is no such subscription.
    pub(crate) reply: oneshot::Sender<Vec<Position>>,
}

/// What became of an event that was pulled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ack {
    /// It failed, and is tried again.
    Failed,
    /// It will never be taken.
    Rejected,
    /// It is done.
    Accepted,
}

/// What is there to be pulled, and who has what.
#[derive(Debug, Default)]
pub(super) struct PullQueue {
    ready: BTreeMap<Position, DeliveryAttempt>,
    leased: BTreeMap<Position, PullLease>,
    /// Those who wait, and until when.
    waiters: VecDeque<(PullRequest, u64)>,
    /// The instances that were there when it was last looked.
    live_instances: Arc<BTreeSet<String>>,
}

/// Somebody is at work on an event.
#[derive(Debug)]
struct PullLease {
    /// The attempt. None while the subscription, which began anew, has not come to the event again.
    sent: Option<DeliveryAttempt>,
    claim: DeliveryLease,
    /// Whether the instance that has it has been seen. News of one that is new may be late.
    holder_seen: bool,
    /// What became of it meanwhile.
    ack: Option<Ack>,
}

/// What an acknowledgement is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AckResult {
    /// An event of which somebody else may be in charge.
    NotHolder,
    /// An attempt.
    Applied(DeliveryAttempt),
    /// One that the subscription has yet to come to again.
    Deferred,
}

impl PullQueue {
    /// Who has an event keeps it, also when the daemon is another one by now.
    pub(super) fn new(claim: impl Iterator<Item = (Position, DeliveryLease)>) -> Self {
        let lease = |claim| PullLease { sent: None, claim, holder_seen: true, ack: None };
        let leased = claim.map(|(position, claim)| (position, lease(claim)));
        Self { leased: leased.collect(), ..Self::default() }
    }

    /// Only these instances are there. What others had is offered anew.
    pub(super) fn set_live_instances(&mut self, live_instances: &Arc<BTreeSet<String>>) {
        self.live_instances = Arc::clone(live_instances);
        for PullLease { claim, holder_seen, .. } in self.leased.values_mut() {
            let Some(holder) = claim.holders.first() else { continue };
            if live_instances.contains(holder) {
                *holder_seen = true;
            } else if *holder_seen {
                claim.until_ms = 0;
            }
        }
    }

    /// What the next daemon has to know, if this one ends.
    pub(super) fn leases(&self) -> impl Iterator<Item = (Position, &DeliveryLease)> {
        self.leased.iter().map(|(position, lease)| (*position, &lease.claim))
    }

    /// Whether somebody has an event.
    pub(super) fn is_leased(&self, position: Position) -> bool {
        self.leased.contains_key(&position)
    }

    /// Whether nobody has any.
    pub(super) fn is_idle(&self) -> bool {
        self.leased.is_empty()
    }

    /// An event may be pulled. If somebody has it already, it stays theirs; answers what became of it, if they have said so.
    pub(super) fn on_ready(&mut self, sent: DeliveryAttempt) -> Option<Ack> {
        let Some(lease) = self.leased.get_mut(&sent.position) else {
            self.ready.insert(sent.position, sent);
            return None;
        };
        lease.sent = Some(sent);
        let ack = lease.ack?;
        self.leased.remove(&sent.position);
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

    /// Somebody says what became of an event. Only that it is done counts from one who has it no more.
    pub(super) fn on_ack(
        &mut self,
        position: Position,
        ack: Ack,
        sender: Option<&str>,
    ) -> AckResult {
        if let Some(lease) = self.leased.get_mut(&position) {
            let held_by_other = sender
                .is_some_and(|sender| lease.claim.holders.iter().any(|owner| owner != sender));
            if held_by_other && ack != Ack::Accepted {
                return AckResult::NotHolder;
            }
            let Some(sent) = lease.sent else {
                lease.ack = Some(ack);
                return AckResult::Deferred;
            };
            self.leased.remove(&position);
            return AckResult::Applied(sent);
        }
        // Its lease has ended, perhaps with the daemon that gave it, and nobody has it since.
        let offered = self.ready.get(&position).copied();
        match offered.filter(|_| ack == Ack::Accepted) {
            Some(sent) => {
                self.ready.remove(&position);
                AckResult::Applied(sent)
            }
            None => AckResult::NotHolder,
        }
    }

    /// Ends a lease.
    pub(super) fn release(&mut self, position: Position) -> Option<DeliveryAttempt> {
        self.leased.remove(&position)?.sent
    }

    /// Cancels the lease of an attempt that did not fit into its response. Returns the attempt to offer again.
    pub(super) fn cancel(&mut self, sent: DeliveryAttempt) -> Option<DeliveryAttempt> {
        let current = self.leased.get(&sent.position)?.sent;
        if current.is_none_or(|current| current == sent) {
            self.release(sent.position)
        } else {
            None
        }
    }

    /// Forgets an event that was skipped.
    pub(super) fn remove(&mut self, position: Position) {
        self.ready.remove(&position);
        self.leased.remove(&position);
    }

    /// An event whose lease has ended, and why.
    pub(super) fn pop_expired(&mut self, now_ms: u64) -> Option<(DeliveryAttempt, String)> {
        loop {
            // Also of an event that was acknowledged, and to which the subscription has not come again by then.
            let is_expired = |lease: &PullLease| lease.claim.until_ms <= now_ms;
            let expired = self.leased.iter().find(|(_, lease)| is_expired(lease));
            let (&position, PullLease { claim, .. }) = expired?;
            let reason = match claim.holders.first().filter(|_| claim.until_ms == 0) {
                Some(holder) => format!("was pulled by {holder}, which has ended"),
                None => "was pulled and not acknowledged in time".to_owned(),
            };
            // One that nobody has come to again is ready as soon as somebody does.
            if let Some(sent) = self.release(position) {
                return Some((sent, reason));
            }
        }
    }

    /// The next one who gets events, and which. Those who have waited long enough get none.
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
        let holder: Arc<[String]> = pull.instance.iter().cloned().collect();
        let mut sent = Vec::new();
        while sent.len() < pull.count_max.max(1)
            && let Some((position, next)) = self.ready.pop_first()
        {
            let until_ms = now_ms.saturating_add(lease_ms);
            let claim = DeliveryLease { since_ms: now_ms, until_ms, holders: Arc::clone(&holder) };
            let lease = PullLease { sent: Some(next), claim, holder_seen, ack: None };
            self.leased.insert(position, lease);
            sent.push(next);
        }
        Some((pull, sent))
    }

    /// When a lease ends, or somebody has waited long enough.
    pub(super) fn next_wakeup_ms(&self) -> Option<u64> {
        let leases = self.leased.values().map(|lease| lease.claim.until_ms);
        leases.chain(self.waiters.iter().map(|(_, deadline_ms)| *deadline_ms)).min()
    }

    /// The subscription begins anew. Who has an event keeps it, and who waits goes on waiting.
    pub(super) fn reset(&mut self) {
        self.ready.clear();
        self.leased.values_mut().for_each(|lease| lease.sent = None);
    }
}
