//! Detects two processes that run as the same member, as on a cloned machine.
//!
//! Each process has a random run id. A new id proves nothing, because a restart also changes it.
//! But if a run reconnects after another run has connected, both were alive at the same time.

use alloc::collections::VecDeque;

/// The number of runs remembered per member. A few suffice, because clones take turns connecting
/// many times a second.
const RUNS_MAX: usize = 8;

/// Tracks the runs that have connected as one member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CloneDetector {
    /// Run ids, oldest first, each with whether it overlapped another run.
    recent_runs: VecDeque<(u64, bool)>,
    generation: u64,
}

/// The result of checking a connecting peer for clones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloneCheck {
    /// The peer has a clone, and that clone is at the member's known address. Reject the peer.
    RejectedClone,
    /// Another run connected during this handshake. The peer may have exited since, and must
    /// reconnect.
    Superseded,
    /// This connection shows no sign of a clone.
    Unique,
    /// The peer has a clone, but is accepted.
    AcceptedClone,
}

impl CloneDetector {
    /// Returns how often the newest run has changed. Read it before requesting a peer's run id.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Checks the `run` of a peer whose handshake started in `generation`.
    ///
    /// `run_at_address` is the run that listens at the member's known address. It is preferred,
    /// because the leader sends entries only there.
    pub fn on_connect(
        &mut self,
        generation: u64,
        run: u64,
        run_at_address: Option<u64>,
    ) -> CloneCheck {
        let is_newest = self.recent_runs.back().is_some_and(|(newest, _)| *newest == run);
        if !is_newest && generation != self.generation {
            return CloneCheck::Superseded;
        }
        let has_returned = !is_newest && self.make_newest(run);
        let is_clone = |run| self.recent_runs.contains(&(run, true));
        match run_at_address {
            Some(other) if other != run && is_clone(other) && is_clone(run) => {
                CloneCheck::RejectedClone
            }
            _ if has_returned => CloneCheck::AcceptedClone,
            _ => CloneCheck::Unique,
        }
    }

    /// Makes `run` the newest. Returns whether it had connected before.
    fn make_newest(&mut self, run: u64) -> bool {
        self.generation += 1;
        let index = self.recent_runs.iter().position(|(seen, _)| *seen == run);
        if let Some(index) = index {
            self.recent_runs.remove(index);
            self.recent_runs.iter_mut().skip(index).for_each(|(_, is_clone)| *is_clone = true);
        }
        self.recent_runs.push_back((run, index.is_some()));
        if self.recent_runs.len() > RUNS_MAX {
            self.recent_runs.pop_front();
        }
        index.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connect(detector: &mut CloneDetector, run: u64, run_at_address: Option<u64>) -> CloneCheck {
        detector.on_connect(detector.generation(), run, run_at_address)
    }

    /// After a restart, the connection to the previous run may still appear open, so
    /// `run_at_address` is stale.
    #[test]
    fn restart_is_not_a_clone() {
        let mut detector = CloneDetector::default();
        for run in 1..20 {
            for _ in 0..2 {
                assert_eq!(connect(&mut detector, run, Some(run - 1)), CloneCheck::Unique);
            }
        }
    }

    #[test]
    fn ignores_late_handshake_of_exited_run() {
        let mut detector = CloneDetector::default();
        connect(&mut detector, 1, None);
        let generation = detector.generation();
        connect(&mut detector, 2, Some(1));
        assert_eq!(detector.on_connect(generation, 1, Some(1)), CloneCheck::Superseded);
        assert_eq!(connect(&mut detector, 2, Some(1)), CloneCheck::Unique);
    }

    #[test]
    fn keeps_clone_at_known_address() {
        let mut detector = CloneDetector::default();
        assert_eq!(connect(&mut detector, 1, Some(1)), CloneCheck::Unique);
        assert_eq!(connect(&mut detector, 2, Some(1)), CloneCheck::Unique);
        assert_eq!(connect(&mut detector, 1, Some(1)), CloneCheck::AcceptedClone);
        assert_eq!(connect(&mut detector, 2, Some(1)), CloneCheck::RejectedClone);
        assert_eq!(connect(&mut detector, 2, Some(1)), CloneCheck::RejectedClone);
        assert_eq!(
            connect(&mut detector, 2, None),
            CloneCheck::Unique,
            "the other clone has exited"
        );
    }
}
