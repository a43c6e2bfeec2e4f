//! Lease timers. The set of leases is replicated, but only the leader decides when a lease expires.
//!
//! A renewal only resets a timer. Leases that time out together are expired by one entry. Each is
//! fenced by its generation, so a lease that was granted again under the same id is unaffected.
//!
//! Renewals are not logged, so a new leader resets every lease to its full time to live (TTL). A
//! leader that was deposed without noticing must not renew leases. It therefore responds only after
//! a quorum has confirmed it, which proves that no other leader has started its timers.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use synod_base::{LeaseId, Term, Time, mark};
use synod_keyspace::{CommandOutcome, Lease, LeaseExpiry};
use synod_machine::LeaseStatus;

/// The maximum number of leases that one entry expires. The rest go into the next entry.
const EXPIRY_BATCH_MAX: usize = 1000;

/// The delay before retrying an expiry that could not be appended to the log.
const EXPIRY_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A timer per lease, while this member leads.
#[derive(Debug, Default)]
pub(crate) struct LeaseTimers {
    /// The term that this member leads, or `None` if the timers are stopped.
    leader_term: Option<Term>,
    timers: BTreeMap<LeaseId, LeaseTimer>,
    /// Running timers by deadline.
    deadlines: BTreeSet<(Time, LeaseId)>,
}

#[derive(Clone, Copy, Debug)]
struct LeaseTimer {
    generation: u64,
    ttl: Duration,
    deadline: Time,
    /// Whether the expiry is already in the log, which prevents renewal.
    expiring: bool,
}

impl LeaseTimers {
    /// Starts every lease's timer with its full TTL, once per term.
    pub(crate) fn start_all<'a>(
        &mut self,
        now: Time,
        term: Term,
        leases: impl Iterator<Item = &'a Lease>,
    ) {
        if self.leader_term != Some(term) {
            self.stop_all();
            self.leader_term = Some(term);
            leases.for_each(|lease| self.start(now, lease));
        }
    }

    /// Stops all timers, since this member no longer leads.
    pub(crate) fn stop_all(&mut self) {
        if self.leader_term.is_some() {
            *self = Self::default();
        }
    }

    pub(crate) fn is_running(&self) -> bool {
        self.leader_term.is_some()
    }

    /// Reschedules expiries that could not be appended to the log.
    pub(crate) fn expire_later(&mut self, now: Time, expired: &[LeaseExpiry]) {
        mark!(ReplicaLeaseExpiryRefused);
        for LeaseExpiry { lease, generation } in expired {
            let Some(timer) = self.timers.get_mut(lease) else { continue };
            if timer.expiring && timer.generation == *generation {
                timer.expiring = false;
                timer.deadline = now + EXPIRY_RETRY_DELAY;
                self.deadlines.insert((timer.deadline, *lease));
            }
        }
    }

    /// Starts a lease's timer with its full TTL.
    fn start(&mut self, now: Time, lease: &Lease) {
        self.stop(lease.id);
        let deadline = now + lease.ttl;
        let (generation, ttl) = (lease.generation, lease.ttl);
        self.timers.insert(lease.id, LeaseTimer { generation, ttl, deadline, expiring: false });
        self.deadlines.insert((deadline, lease.id));
    }

    fn stop(&mut self, id: LeaseId) {
        if let Some(timer) = self.timers.remove(&id) {
            self.deadlines.remove(&(timer.deadline, id));
        }
    }

    /// Returns the earliest lease deadline.
    pub(crate) fn next_timeout(&self) -> Option<Time> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    pub(crate) fn renew(&mut self, now: Time, id: LeaseId) -> Option<LeaseStatus> {
        let timer = self.timers.get_mut(&id).filter(|timer| !timer.expiring)?;
        self.deadlines.remove(&(timer.deadline, id));
        timer.deadline = now + timer.ttl;
        self.deadlines.insert((timer.deadline, id));
        Some(LeaseStatus { lease: id, ttl: timer.ttl, remaining: timer.ttl })
    }

    pub(crate) fn status(&self, now: Time, id: LeaseId) -> Option<LeaseStatus> {
        let timer = self.timers.get(&id).filter(|timer| !timer.expiring)?;
        let remaining = timer.deadline.since(now);
        Some(LeaseStatus { lease: id, ttl: timer.ttl, remaining })
    }

    /// Returns up to `EXPIRY_BATCH_MAX` expired leases. Each lease is returned only once.
    pub(crate) fn take_expired(&mut self, now: Time) -> Vec<LeaseExpiry> {
        let mut expired = Vec::new();
        while expired.len() < EXPIRY_BATCH_MAX
            && let Some((deadline, id)) = self.deadlines.first().copied()
            && deadline <= now
        {
            self.deadlines.pop_first();
            let timer = self.timers.get_mut(&id).expect("a deadline has a timer");
            timer.expiring = true;
            expired.push(LeaseExpiry { lease: id, generation: timer.generation });
        }
        expired
    }

    /// Updates the timers for an applied entry.
    pub(crate) fn on_outcome(&mut self, now: Time, outcome: &CommandOutcome) {
        if !self.is_running() {
            return;
        }
        match outcome {
            CommandOutcome::LeaseExpired(ended) => ended.iter().for_each(|id| self.stop(*id)),
            CommandOutcome::LeaseGranted(lease) => self.start(now, lease),
            CommandOutcome::LeaseRevoked(id) => self.stop(*id),
            CommandOutcome::Compacted
            | CommandOutcome::Keyspace { .. }
            | CommandOutcome::Noop
            | CommandOutcome::SessionClosed(_)
            | CommandOutcome::SessionOpened(_)
            | CommandOutcome::Tree(_)
            | CommandOutcome::Txn(_) => (),
        }
    }
}
