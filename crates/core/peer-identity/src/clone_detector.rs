//! Whether two processes run as one member, as on a cloned machine.
//!
//! Each process has a random number, its run. A restart brings a new run too, so a new one proves nothing. But a
//! run that calls again after another one has called was alive all the time, beside the other.

use alloc::collections::VecDeque;

/// So many runs of a member are remembered. Twins take turns many times a second.
const RUNS_MAX: usize = 8;

/// The runs of one member that have called.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CloneDetector {
    /// The newest is last, each with whether it was seen beside another.
    seen: VecDeque<(u64, bool)>,
    generation: u64,
}

/// What a call shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloneCheck {
    /// The caller has a twin, which answers at the member's known address. The caller is refused.
    RejectedClone,
    /// Another run called while this call was under way. The caller may have ended since, and has to call again.
    Superseded,
    /// Nothing speaks against the caller.
    Unique,
    /// The caller has a twin, and is admitted.
    AcceptedClone,
}

impl CloneDetector {
    /// To be read before a caller is asked for its run.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// A caller that was asked in `turn` has named its `run`. `resident` is the run that answers at the member's
    /// known address: the leader sends entries only there, so that one is of use.
    pub fn on_connect(
        &mut self,
        generation: u64,
        run: u64,
        run_at_address: Option<u64>,
    ) -> CloneCheck {
        let is_newest = self.seen.back().is_some_and(|(newest, _)| *newest == run);
        if !is_newest && generation != self.generation {
            return CloneCheck::Superseded;
        }
        let has_returned = !is_newest && self.make_newest(run);
        let is_clone = |run| self.seen.contains(&(run, true));
        match run_at_address {
            Some(other) if other != run && is_clone(other) && is_clone(run) => {
                CloneCheck::RejectedClone
            }
            _ if has_returned => CloneCheck::AcceptedClone,
            _ => CloneCheck::Unique,
        }
    }

    /// Makes `run` the newest. Returns whether it had called before.
    fn make_newest(&mut self, run: u64) -> bool {
        self.generation += 1;
        let index = self.seen.iter().position(|(seen, _)| *seen == run);
        if let Some(index) = index {
            self.seen.remove(index);
            self.seen.iter_mut().skip(index).for_each(|(_, is_clone)| *is_clone = true);
        }
        self.seen.push_back((run, index.is_some()));
        if self.seen.len() > RUNS_MAX {
            self.seen.pop_front();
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

    /// The connection to the run before may still seem open.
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
        assert_eq!(connect(&mut detector, 2, None), CloneCheck::Unique, "the other one has ended");
    }
}
