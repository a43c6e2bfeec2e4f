//! Tracks events that were in flight when the previous daemon stopped. The service may still be
//! processing them, but its responses are lost, so each event is resent once its lease expires.

use std::collections::{BTreeMap, BTreeSet};

use synod_delivery::{Checkpoint, DeliveryAttempt, DeliveryLease};
use synod_store::Position;

/// The leases that a push subscription took over from the previous daemon.
#[derive(Debug, Default)]
pub(super) struct InheritedLeases {
    leases: BTreeMap<Position, DeliveryLease>,
    /// Attempts that wait for their event's lease to expire.
    waiting: BTreeMap<Position, DeliveryAttempt>,
}

/// Returns the leases in a checkpoint. Each is clamped to `timeout_ms` from now, because the
/// previous daemon's clock may have run ahead.
pub(super) fn stored_leases(
    checkpoint: &Checkpoint,
    now_ms: u64,
    timeout_ms: u64,
) -> impl Iterator<Item = (Position, DeliveryLease)> {
    let lease = checkpoint
        .open
        .iter()
        .filter_map(|(position, open)| Some((*position, open.lease.as_ref()?)));
    lease.map(move |(position, lease)| {
        let sent_ms = lease.sent_ms.min(now_ms);
        let deadline_ms = lease.deadline_ms.min(now_ms.saturating_add(timeout_ms));
        (position, DeliveryLease { sent_ms, deadline_ms, holders: lease.holders.clone() })
    })
}

/// Keeps the remaining time of a lease when the clock jumps forward.
pub(super) fn postpone(lease: &mut DeliveryLease, ahead_ms: u64) {
    lease.sent_ms = lease.sent_ms.saturating_add(ahead_ms);
    lease.deadline_ms = lease.deadline_ms.saturating_add(ahead_ms);
}

impl InheritedLeases {
    pub(super) fn new(leases: impl Iterator<Item = (Position, DeliveryLease)>) -> Self {
        Self { leases: leases.collect(), waiting: BTreeMap::new() }
    }

    /// Queues the attempt if its event is still leased. Returns whether it was queued.
    pub(super) fn try_defer(&mut self, now_ms: u64, sent: DeliveryAttempt) -> bool {
        let is_leased =
            self.leases.get(&sent.position).is_some_and(|lease| lease.deadline_ms > now_ms);
        if is_leased {
            self.waiting.insert(sent.position, sent);
        } else {
            self.leases.remove(&sent.position);
        }
        is_leased
    }

    pub(super) fn on_clock_jump(&mut self, ahead_ms: u64) {
        self.leases.values_mut().for_each(|lease| postpone(lease, ahead_ms));
    }

    /// Removes and returns a queued attempt whose lease has expired.
    pub(super) fn pop_expired(&mut self, now_ms: u64) -> Option<DeliveryAttempt> {
        let is_expired = |position: &&Position| self.leases[position].deadline_ms <= now_ms;
        let position = *self.waiting.keys().find(is_expired)?;
        self.leases.remove(&position);
        self.waiting.remove(&position)
    }

    /// Forgets an event that was skipped.
    pub(super) fn remove(&mut self, position: Position) {
        self.leases.remove(&position);
        self.waiting.remove(&position);
    }

    /// Expires the leases whose holders have all exited.
    pub(super) fn set_live_instances(&mut self, live_instances: &BTreeSet<String>) {
        for lease in self.leases.values_mut() {
            if !lease.holders.iter().any(|holder| live_instances.contains(holder)) {
                lease.deadline_ms = 0;
            }
        }
    }

    /// Returns the expiry time and position of the next attempt to resend.
    pub(super) fn next_expiry(&self) -> Option<(u64, Position)> {
        self.waiting.keys().map(|position| (self.leases[position].deadline_ms, *position)).min()
    }

    /// Returns the leases to save for the next daemon.
    pub(super) fn leases(&self) -> impl Iterator<Item = (Position, &DeliveryLease)> {
        self.leases.iter().map(|(position, lease)| (*position, lease))
    }

    /// Drops the queued attempts, which a restarted subscription produces again.
    pub(super) fn reset(&mut self) {
        self.waiting.clear();
    }
}

#[cfg(test)]
mod tests {
    use synod_delivery::OpenRecord;

    use super::*;

    fn checkpoint(leases: &[(u64, u64, u64)]) -> Checkpoint {
        let open = leases.iter().map(|(position, sent_ms, deadline_ms)| {
            let holders = ["old".to_owned()].into();
            let leases =
                Some(DeliveryLease { sent_ms: *sent_ms, deadline_ms: *deadline_ms, holders });
            (Position::new(*position), OpenRecord { lease: leases, ..OpenRecord::default() })
        });
        Checkpoint { open: open.collect(), ..Checkpoint::default() }
    }

    #[test]
    fn resends_after_lease_expires_or_holder_exits() {
        let sent = |position| DeliveryAttempt { position: Position::new(position), attempt: 1 };
        let mut inherited =
            InheritedLeases::new(stored_leases(&checkpoint(&[(1, 5, 10), (2, 5, 90)]), 6, 90));
        assert!(
            inherited.try_defer(6, sent(1))
                && inherited.try_defer(6, sent(2))
                && !inherited.try_defer(6, sent(3))
        );
        assert_eq!(
            (inherited.pop_expired(9), inherited.next_expiry()),
            (None, Some((10, Position::new(1))))
        );
        assert_eq!((inherited.pop_expired(10), inherited.pop_expired(10)), (Some(sent(1)), None));
        assert!(!inherited.try_defer(11, sent(1)), "an event is deferred only once");
        inherited.set_live_instances(&["old", "new"].map(String::from).into());
        assert_eq!(inherited.pop_expired(11), None);
        inherited.set_live_instances(&["new"].map(String::from).into());
        assert_eq!(inherited.pop_expired(11), Some(sent(2)));
        assert_eq!(inherited.leases().count(), 0);
    }

    #[test]
    fn clamps_leases_from_the_future() {
        let ahead = checkpoint(&[(1, 5000, 5010)]);
        let times: Vec<_> = stored_leases(&ahead, 100, 10)
            .map(|(_, lease)| (lease.sent_ms, lease.deadline_ms))
            .collect();
        assert_eq!(times, [(100, 110)]);
    }
}
