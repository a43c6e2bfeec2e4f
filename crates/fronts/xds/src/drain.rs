//! Delays the stop of instances that clients call directly.
//!
//! The gateway does not see those requests. An instance may therefore stop only a fixed time after
//! the last client has acknowledged its removal.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use synod_store::Revision;
use tokio::time::Instant;

/// The longest wait for acknowledgements.
const ACK_TIMEOUT: Duration = Duration::from_secs(5);
/// The time that requests get to finish after the last acknowledgement.
const GRACE_PERIOD: Duration = Duration::from_secs(2);

/// The withdrawals that are not complete, oldest first.
#[derive(Default)]
pub(crate) struct DrainHolds(Vec<DrainHold>);

struct DrainHold {
    /// The last revision that had the instances.
    revision: Revision,
    /// Empty during the grace period.
    instances: BTreeSet<SocketAddr>,
    deadline: Instant,
}

impl DrainHolds {
    /// Records that `instances`, which clients know, were withdrawn after `revision`.
    pub(crate) fn add(
        &mut self,
        revision: Revision,
        instances: BTreeSet<SocketAddr>,
        now: Instant,
    ) {
        if !instances.is_empty() {
            self.0.push(DrainHold { revision, instances, deadline: now + ACK_TIMEOUT });
        }
    }

    /// Completes the withdrawals that are due. `in_use` returns the instances that clients know.
    pub(crate) fn advance(&mut self, now: Instant, in_use: impl Fn() -> BTreeSet<SocketAddr>) {
        for hold in self.0.iter_mut().filter(|hold| !hold.instances.is_empty()) {
            if now >= hold.deadline || hold.instances.is_disjoint(&in_use()) {
                hold.instances.clear();
                hold.deadline = now + GRACE_PERIOD;
            }
        }
        self.0.retain(|hold| now < hold.deadline);
    }

    /// Returns the highest revision that may count as drained, if there is a limit.
    pub(crate) fn limit(&self) -> Option<Revision> {
        self.0.first().map(|hold| hold.revision)
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.0.iter().map(|hold| hold.deadline).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_a_grace_period_after_the_acknowledgement_or_its_timeout() {
        let instance = BTreeSet::from([SocketAddr::from(([127, 0, 0, 1], 1))]);
        for (acknowledged_s, released_s) in [(0, 2), (3, 5), (60, 7)] {
            let (start, mut holds) = (Instant::now(), DrainHolds::default());
            holds.add(Revision::ZERO, BTreeSet::new(), start);
            assert_eq!(holds.limit(), None);
            holds.add(Revision::ZERO, instance.clone(), start);
            let released = (0..60).find(|&second| {
                let known = || instance.iter().copied().filter(|_| second < acknowledged_s);
                holds.advance(start + Duration::from_secs(second), || known().collect());
                holds.limit().is_none()
            });
            assert_eq!(released, Some(released_s));
        }
    }
}
