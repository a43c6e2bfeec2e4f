//! Decides when the instances of an absent node are replaced.
//!
//! If many nodes disappear at once, the likely cause is the network, and their instances are still
//! serving. Replacing them all would overload the remaining nodes, so a brake then limits
//! replacement to one node per minute.

use std::collections::BTreeMap;
use std::time::Duration;

const BRAKE_INTERVAL: Duration = Duration::from_secs(60);

/// The control loop's view of a node's liveness.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Presence {
    #[default]
    Up,
    /// The node's lease expired recently. Its instances count as running.
    Away,
    /// The node would be lost, but the brake delays that.
    Braked,
    /// The node's instances are replaced, unless they depend on its files.
    Lost,
}

/// A node of the cluster that has no lease.
#[derive(Clone, Copy, Debug)]
pub struct AbsentNode<'a> {
    pub name: &'a str,
    /// Draining a node exempts it from the brake.
    pub is_draining: bool,
    pub has_movable_instances: bool,
}

/// Tracks absent nodes. Times are readings of one monotonic clock.
#[derive(Clone, Debug)]
pub struct LossTracker {
    lost_after: Duration,
    /// The presence of each absent node, and the end of its grace period.
    absent: BTreeMap<String, (Presence, Duration)>,
    /// The earliest time at which the brake releases another node.
    next_release: Duration,
}

impl LossTracker {
    #[must_use]
    pub fn new(lost_after: Duration) -> Self {
        Self { lost_after, absent: BTreeMap::new(), next_release: Duration::ZERO }
    }

    /// Gives the nodes that are not lost yet a new grace period. Call this after an outage of the
    /// store, during which they could not have returned.
    pub fn restart_grace(&mut self) {
        self.absent.retain(|_, (presence, _)| *presence == Presence::Lost);
    }

    /// Records which of the cluster's `total` nodes are absent. Returns whether the presence of
    /// any node changed.
    pub fn update(&mut self, absent: &[AbsentNode<'_>], total: usize, now: Duration) -> bool {
        let unexpected = absent.iter().filter(|node| !node.is_draining).count();
        let is_braking = unexpected >= 2 && unexpected * 3 > total;
        let before = std::mem::take(&mut self.absent);
        for node in absent {
            let (old, lost_at) =
                before.get(node.name).copied().unwrap_or((Presence::Away, now + self.lost_after));
            let presence = if now < lost_at {
                Presence::Away
            } else if old == Presence::Lost || node.is_draining || !node.has_movable_instances {
                Presence::Lost
            } else if is_braking && now < self.next_release {
                Presence::Braked
            } else {
                self.next_release = now + BRAKE_INTERVAL;
                Presence::Lost
            };
            self.absent.insert(node.name.to_owned(), (presence, lost_at));
        }
        self.absent != before
    }

    #[must_use]
    pub fn presence(&self, node: &str) -> Presence {
        self.absent.get(node).map_or(Presence::Up, |(presence, _)| *presence)
    }

    /// Returns the time at which [`Self::update`] is due even if no node comes or goes.
    #[must_use]
    pub fn next_change(&self) -> Option<Duration> {
        let changes = self.absent.values().filter_map(|(presence, lost_at)| match presence {
            Presence::Away => Some(*lost_at),
            Presence::Braked => Some(self.next_release),
            Presence::Up | Presence::Lost => None,
        });
        changes.min()
    }
}

#[cfg(test)]
mod tests {
    use super::Presence::{Away, Braked, Lost};
    use super::*;

    fn absent<const N: usize>(names: [&str; N]) -> [AbsentNode<'_>; N] {
        names.map(|name| AbsentNode { name, is_draining: false, has_movable_instances: true })
    }

    /// Updates a tracker of six nodes.
    fn at(tracker: &mut LossTracker, nodes: &[AbsentNode<'_>], seconds: u64) -> Vec<Presence> {
        tracker.update(nodes, 6, Duration::from_secs(seconds));
        nodes.iter().map(|node| tracker.presence(node.name)).collect()
    }

    #[test]
    fn a_third_of_the_nodes_is_lost_after_an_uninterrupted_grace_period() {
        let (mut tracker, nodes) = (LossTracker::new(Duration::from_secs(10)), absent(["a", "b"]));
        assert_eq!(at(&mut tracker, &nodes, 0), [Away, Away]);
        tracker.restart_grace();
        assert_eq!(at(&mut tracker, &nodes, 30), [Away, Away]);
        assert_eq!(at(&mut tracker, &nodes, 40), [Lost, Lost]);
        assert_eq!(tracker.next_change(), None);
    }

    #[test]
    fn brake_releases_one_node_per_minute_and_any_draining_node() {
        let mut tracker = LossTracker::new(Duration::from_secs(10));
        let mut nodes = absent(["a", "b", "c", "d"]);
        at(&mut tracker, &nodes, 0);
        assert_eq!(at(&mut tracker, &nodes, 10), [Lost, Braked, Braked, Braked]);
        assert_eq!(tracker.next_change(), Some(Duration::from_secs(70)));
        nodes[3].is_draining = true;
        assert_eq!(at(&mut tracker, &nodes, 69), [Lost, Braked, Braked, Lost]);
        assert_eq!(at(&mut tracker, &nodes, 70), [Lost, Lost, Braked, Lost]);
    }
}
