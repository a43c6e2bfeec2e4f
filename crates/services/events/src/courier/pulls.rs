//! Events that are fetched by whoever wants them, each under a lease until it is acknowledged.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use synod_delivery::{DeliveryAttempt, DeliveryLease};
use synod_store::Position;
use tokio::sync::oneshot;

use crate::event::Event;

/// Somebody who wants events.
#[derive(Debug)]
pub(crate) struct Pull {
    pub(crate) subscription: String,
    /// The most events at once.
    pub(crate) count_max: usize,
    /// How long to wait for the first one.
    pub(crate) wait_ms: u64,
    /// The id of the instance that pulls, if it is one.
    pub(crate) by: Option<String>,
    /// The events; dropped when there is no such subscription.
    pub(crate) answer: oneshot::Sender<Vec<Pulled>>,
}

#[derive(Clone, Debug)]
pub struct Pulled {
    /// The event, with its position, which acknowledges it.
    pub event: Arc<Event>,
    /// Counts the attempts since the daemon began, from 1.
    pub attempt: u32,
}

/// What became of events that were pulled.
#[derive(Debug)]
pub(crate) struct Acks {
    pub(crate) subscription: String,
    pub(crate) acks: Vec<(Position, Ack)>,
    /// The id of the instance that says so, if it is one.
    pub(crate) by: Option<String>,
    /// Those whose lease had ended; dropped when there is no such subscription.
    pub(crate) answer: oneshot::Sender<Vec<Position>>,
}

/// What became of an event that was pulled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ack {
    /// It failed, and is tried again.
    Failed,
    /// It will never be taken.
    Refused,
    /// It is done.
    Taken,
}

/// What is there to be pulled, and who has what.
#[derive(Debug, Default)]
pub(super) struct Pulls {
    ready: BTreeMap<Position, DeliveryAttempt>,
    leased: BTreeMap<Position, Lease>,
    /// Those who wait, and until when.
    pullers: VecDeque<(Pull, u64)>,
    /// The instances that were there when it was last looked.
    present: Arc<BTreeSet<String>>,
}

/// Somebody is at work on an event.
#[derive(Debug)]
struct Lease {
    /// The attempt. None while the subscription, which began anew, has not come to the event again.
    sent: Option<DeliveryAttempt>,
    lent: DeliveryLease,
    /// Whether the instance that has it has been seen. News of one that is new may be late.
    was_present: bool,
    /// What became of it meanwhile.
    ack: Option<Ack>,
}

/// What an acknowledgement is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Acked {
    /// An event of which somebody else may be in charge.
    Another,
    /// An attempt.
    Now(DeliveryAttempt),
    /// One that the subscription has yet to come to again.
    Soon,
}

impl Pulls {
    /// Who has an event keeps it, also when the daemon is another one by now.
    pub(super) fn new(lent: impl Iterator<Item = (Position, DeliveryLease)>) -> Self {
        let lease = |lent| Lease { sent: None, lent, was_present: true, ack: None };
        let leased = lent.map(|(position, lent)| (position, lease(lent)));
        Self { leased: leased.collect(), ..Self::default() }
    }

    /// Only these instances are there. What others had is offered anew.
    pub(super) fn on_present(&mut self, present: &Arc<BTreeSet<String>>) {
        self.present = Arc::clone(present);
        for Lease { lent, was_present, .. } in self.leased.values_mut() {
            let Some(by) = lent.holders.first() else { continue };
            if present.contains(by) {
                *was_present = true;
            } else if *was_present {
                lent.until_ms = 0;
            }
        }
    }

    /// What the next daemon has to know, if this one ends.
    pub(super) fn lent(&self) -> impl Iterator<Item = (Position, &DeliveryLease)> {
        self.leased.iter().map(|(position, lease)| (*position, &lease.lent))
    }

    /// Whether somebody has an event.
    pub(super) fn has(&self, position: Position) -> bool {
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
        self.leased.values_mut().for_each(|lease| super::lent::postpone(&mut lease.lent, ahead_ms));
    }

    pub(super) fn on_pull(&mut self, now_ms: u64, pull: Pull) {
        let ends_ms = now_ms.saturating_add(pull.wait_ms);
        self.pullers.push_back((pull, ends_ms));
    }

    /// Somebody says what became of an event. Only that it is done counts from one who has it no more.
    pub(super) fn on_ack(&mut self, position: Position, ack: Ack, by: Option<&str>) -> Acked {
        if let Some(lease) = self.leased.get_mut(&position) {
            let is_anothers =
                by.is_some_and(|by| lease.lent.holders.iter().any(|owner| owner != by));
            if is_anothers && ack != Ack::Taken {
                return Acked::Another;
            }
            let Some(sent) = lease.sent else {
                lease.ack = Some(ack);
                return Acked::Soon;
            };
            self.leased.remove(&position);
            return Acked::Now(sent);
        }
        // Its lease has ended, perhaps with the daemon that gave it, and nobody has it since.
        let offered = self.ready.get(&position).copied();
        match offered.filter(|_| ack == Ack::Taken) {
            Some(sent) => {
                self.ready.remove(&position);
                Acked::Now(sent)
            }
            None => Acked::Another,
        }
    }

    /// Ends a lease.
    pub(super) fn let_go(&mut self, position: Position) -> Option<DeliveryAttempt> {
        self.leased.remove(&position)?.sent
    }

    /// Cancels the lease of an attempt that did not fit into its response. Returns the attempt to offer again.
    pub(super) fn cancel(&mut self, sent: DeliveryAttempt) -> Option<DeliveryAttempt> {
        let current = self.leased.get(&sent.position)?.sent;
        if current.is_none_or(|current| current == sent) {
            self.let_go(sent.position)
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
    pub(super) fn expired(&mut self, now_ms: u64) -> Option<(DeliveryAttempt, String)> {
        loop {
            // Also of an event that was acknowledged, and to which the subscription has not come again by then.
            let has_ended = |lease: &Lease| lease.lent.until_ms <= now_ms;
            let expired = self.leased.iter().find(|(_, lease)| has_ended(lease));
            let (&position, Lease { lent, .. }) = expired?;
            let reason = match lent.holders.first().filter(|_| lent.until_ms == 0) {
                Some(by) => format!("was pulled by {by}, which has ended"),
                None => "was pulled and not acknowledged in time".to_owned(),
            };
            // One that nobody has come to again is ready as soon as somebody does.
            if let Some(sent) = self.let_go(position) {
                return Some((sent, reason));
            }
        }
    }

    /// The next one who gets events, and which. Those who have waited long enough get none.
    pub(super) fn serve(
        &mut self,
        now_ms: u64,
        lease_ms: u64,
    ) -> Option<(Pull, Vec<DeliveryAttempt>)> {
        self.pullers.retain(|(pull, _)| !pull.answer.is_closed());
        if self.ready.is_empty() {
            let is_over = self.pullers.iter().position(|(_, ends_ms)| *ends_ms <= now_ms)?;
            return Some((self.pullers.remove(is_over)?.0, Vec::new()));
        }
        let (pull, _) = self.pullers.pop_front()?;
        let was_present = pull.by.as_ref().is_some_and(|by| self.present.contains(by));
        let by: Arc<[String]> = pull.by.iter().cloned().collect();
        let mut sent = Vec::new();
        while sent.len() < pull.count_max.max(1)
            && let Some((position, next)) = self.ready.pop_first()
        {
            let until_ms = now_ms.saturating_add(lease_ms);
            let lent = DeliveryLease { since_ms: now_ms, until_ms, holders: Arc::clone(&by) };
            let lease = Lease { sent: Some(next), lent, was_present, ack: None };
            self.leased.insert(position, lease);
            sent.push(next);
        }
        Some((pull, sent))
    }

    /// When a lease ends, or somebody has waited long enough.
    pub(super) fn wakes_ms(&self) -> Option<u64> {
        let leases = self.leased.values().map(|lease| lease.lent.until_ms);
        leases.chain(self.pullers.iter().map(|(_, ends_ms)| *ends_ms)).min()
    }

    /// The subscription begins anew. Who has an event keeps it, and who waits goes on waiting.
    pub(super) fn begin_anew(&mut self) {
        self.ready.clear();
        self.leased.values_mut().for_each(|lease| lease.sent = None);
    }
}
