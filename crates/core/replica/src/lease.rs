//! Lease timers. Which leases exist is replicated; when one expires is decided by the leader, here.
//!
//! Renewals move a timer and nothing else. When timers run out, one entry expires all their leases
//! at once, each fenced by its generation: a lease granted anew under the same id is not touched.
//!
//! Renewals are not written down, so a new leader gives every lease its full time again. A leader
//! that does not know yet that it is none any more must not renew: it answers only after a quorum
//! has confirmed it, by which it knows that no other leader has begun to count.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use synod_base::{LeaseId, Term, Time, mark};
use synod_keyspace::{CommandOutcome, Lease, LeaseExpiry};
use synod_machine::LeaseStatus;

/// The most leases that one entry expires; the rest follows in the next.
const EXPIRY_BATCH_MAX: usize = 1000;

/// How long an expiry waits that found no place in the log.
const EXPIRY_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A timer per lease, while this member leads.
#[derive(Debug, Default)]
pub(crate) struct LeaseTimers {
    /// The term in which it leads.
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
    /// Its expiry is in the log, so it can't be renewed any more.
    expiring: bool,
}

impl LeaseTimers {
    /// Gives all leases their full time, at the beginning of a reign.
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

    /// Ends the reign: someone else counts.
    pub(crate) fn stop_all(&mut self) {
        if self.leader_term.is_some() {
            *self = Self::default();
        }
    }

    pub(crate) fn is_running(&self) -> bool {
        self.leader_term.is_some()
    }

    /// The end of these leases found no place in the log.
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

    /// Gives a lease its full time.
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

    /// When the next lease runs out.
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

    /// The leases that ran out, no more than one entry takes; each is answered once.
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

    /// Follows what an entry did to leases.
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
            | CommandOutcome::Txn(_) => (),
        }
    }
}
