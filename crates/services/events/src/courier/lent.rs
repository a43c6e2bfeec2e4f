//! Events that a service had when the daemon before this one ended. It may still be at work on them, and what it answered
//! reaches nobody: so they are sent again once nobody would wait for that answer any more.

use std::collections::{BTreeMap, BTreeSet};

use synod_delivery::{Checkpoint, DeliveryAttempt, DeliveryLease};
use synod_store::Position;

/// Events that a service had when the daemon before this one ended.
#[derive(Debug, Default)]
pub(super) struct Borrowed {
    lent: BTreeMap<Position, DeliveryLease>,
    /// Those whose turn has come again.
    waiting: BTreeMap<Position, DeliveryAttempt>,
}

/// What others were at work on when the daemon before this one ended. Its clock may have been ahead: nobody has an event
/// for longer than `timeout_ms` from now on.
pub(super) fn lent(
    checkpoint: &Checkpoint,
    now_ms: u64,
    timeout_ms: u64,
) -> impl Iterator<Item = (Position, DeliveryLease)> {
    let lent = checkpoint
        .open
        .iter()
        .filter_map(|(position, open)| Some((*position, open.lease.as_ref()?)));
    lent.map(move |(position, lent)| {
        let since_ms = lent.since_ms.min(now_ms);
        let until_ms = lent.until_ms.min(now_ms.saturating_add(timeout_ms));
        (position, DeliveryLease { since_ms, until_ms, holders: lent.holders.clone() })
    })
}

/// Keeps the remaining time of a lease when the clock jumps forward.
pub(super) fn postpone(lent: &mut DeliveryLease, ahead_ms: u64) {
    lent.since_ms = lent.since_ms.saturating_add(ahead_ms);
    lent.until_ms = lent.until_ms.saturating_add(ahead_ms);
}

impl Borrowed {
    pub(super) fn new(lent: impl Iterator<Item = (Position, DeliveryLease)>) -> Self {
        Self { lent: lent.collect(), waiting: BTreeMap::new() }
    }

    /// Keeps an event that the service may be at work on. Says whether it does.
    pub(super) fn holds(&mut self, now_ms: u64, sent: DeliveryAttempt) -> bool {
        let is_at_work = self.lent.get(&sent.position).is_some_and(|lent| lent.until_ms > now_ms);
        if is_at_work {
            self.waiting.insert(sent.position, sent);
        } else {
            self.lent.remove(&sent.position);
        }
        is_at_work
    }

    pub(super) fn on_clock_jump(&mut self, ahead_ms: u64) {
        self.lent.values_mut().for_each(|lent| postpone(lent, ahead_ms));
    }

    /// An event that is to be sent again now.
    pub(super) fn over(&mut self, now_ms: u64) -> Option<DeliveryAttempt> {
        let is_over = |position: &&Position| self.lent[position].until_ms <= now_ms;
        let position = *self.waiting.keys().find(is_over)?;
        self.lent.remove(&position);
        self.waiting.remove(&position)
    }

    /// Forgets an event that was skipped.
    pub(super) fn remove(&mut self, position: Position) {
        self.lent.remove(&position);
        self.waiting.remove(&position);
    }

    /// Only these instances are there.
    pub(super) fn on_present(&mut self, present: &BTreeSet<String>) {
        for lent in self.lent.values_mut() {
            if !lent.holders.iter().any(|one| present.contains(one)) {
                lent.until_ms = 0;
            }
        }
    }

    /// When the next one is to be sent again, and which.
    pub(super) fn next(&self) -> Option<(u64, Position)> {
        self.waiting.keys().map(|position| (self.lent[position].until_ms, *position)).min()
    }

    /// What the next daemon has to know, if this one ends.
    pub(super) fn lent(&self) -> impl Iterator<Item = (Position, &DeliveryLease)> {
        self.lent.iter().map(|(position, lent)| (*position, lent))
    }

    /// The subscription begins anew, and comes to each event again.
    pub(super) fn begin_anew(&mut self) {
        self.waiting.clear();
    }
}

#[cfg(test)]
mod tests {
    use synod_delivery::OpenRecord;

    use super::*;

    fn checkpoint(lent: &[(u64, u64, u64)]) -> Checkpoint {
        let open = lent.iter().map(|(position, since_ms, until_ms)| {
            let by = ["old".to_owned()].into();
            let lent =
                Some(DeliveryLease { since_ms: *since_ms, until_ms: *until_ms, holders: by });
            (Position::new(*position), OpenRecord { lease: lent, ..OpenRecord::default() })
        });
        Checkpoint { open: open.collect(), ..Checkpoint::default() }
    }

    #[test]
    fn what_somebody_may_be_at_work_on_is_sent_again_when_its_time_is_over_or_they_are_gone() {
        let sent = |position| DeliveryAttempt { position: Position::new(position), attempt: 1 };
        let mut borrowed = Borrowed::new(lent(&checkpoint(&[(1, 5, 10), (2, 5, 90)]), 6, 90));
        assert!(
            borrowed.holds(6, sent(1)) && borrowed.holds(6, sent(2)) && !borrowed.holds(6, sent(3))
        );
        assert_eq!((borrowed.over(9), borrowed.next()), (None, Some((10, Position::new(1)))));
        assert_eq!((borrowed.over(10), borrowed.over(10)), (Some(sent(1)), None));
        assert!(!borrowed.holds(11, sent(1)), "once is enough");
        borrowed.on_present(&["old", "new"].map(String::from).into());
        assert_eq!(borrowed.over(11), None);
        borrowed.on_present(&["new"].map(String::from).into());
        assert_eq!(borrowed.over(11), Some(sent(2)));
        assert_eq!(borrowed.lent().count(), 0);
    }

    #[test]
    fn a_clock_that_was_ahead_keeps_no_event_back() {
        let ahead = checkpoint(&[(1, 5000, 5010)]);
        let found: Vec<_> =
            lent(&ahead, 100, 10).map(|(_, lent)| (lent.since_ms, lent.until_ms)).collect();
        assert_eq!(found, [(100, 110)]);
    }
}
