//! Whether two processes run as one member, as on a cloned machine.
//!
//! Each process has a random number, its run. A restart brings a new run too, so a new one proves nothing. But a
//! run that calls again after another one has called was alive all the time, beside the other.

use alloc::collections::VecDeque;

/// So many runs of a member are remembered. Twins take turns many times a second.
const KEPT: usize = 8;

/// The runs of one member that have called.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Runs {
    /// The newest is last, each with whether it was seen beside another.
    seen: VecDeque<(u64, bool)>,
    turn: u64,
}

/// What a call shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sighting {
    /// The caller has a twin, which answers at the member's known address. The caller is refused.
    Impostor,
    /// Another run called while this call was under way. The caller may have ended since, and has to call again.
    Overtaken,
    /// Nothing speaks against the caller.
    Single,
    /// The caller has a twin, and is admitted.
    Twin,
}

impl Runs {
    /// To be read before a caller is asked for its run.
    #[must_use]
    pub fn turn(&self) -> u64 {
        self.turn
    }

    /// A caller that was asked in `turn` has named its `run`. `resident` is the run that answers at the member's
    /// known address: the leader sends entries only there, so that one is of use.
    pub fn on_call(&mut self, turn: u64, run: u64, resident: Option<u64>) -> Sighting {
        let is_newest = self.seen.back().is_some_and(|(newest, _)| *newest == run);
        if !is_newest && turn != self.turn {
            return Sighting::Overtaken;
        }
        let has_returned = !is_newest && self.take_turn(run);
        let is_twin = |run| self.seen.contains(&(run, true));
        match resident {
            Some(other) if other != run && is_twin(other) && is_twin(run) => Sighting::Impostor,
            _ if has_returned => Sighting::Twin,
            _ => Sighting::Single,
        }
    }

    /// Makes `run` the newest. Returns whether it had called before.
    fn take_turn(&mut self, run: u64) -> bool {
        self.turn += 1;
        let place = self.seen.iter().position(|(seen, _)| *seen == run);
        if let Some(place) = place {
            self.seen.remove(place);
            self.seen.iter_mut().skip(place).for_each(|(_, is_twin)| *is_twin = true);
        }
        self.seen.push_back((run, place.is_some()));
        if self.seen.len() > KEPT {
            self.seen.pop_front();
        }
        place.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(runs: &mut Runs, run: u64, resident: Option<u64>) -> Sighting {
        runs.on_call(runs.turn(), run, resident)
    }

    /// The connection to the run before may still seem open.
    #[test]
    fn restarts_are_no_twins() {
        let mut runs = Runs::default();
        for run in 1..20 {
            for _ in 0..2 {
                assert_eq!(call(&mut runs, run, Some(run - 1)), Sighting::Single);
            }
        }
    }

    #[test]
    fn the_late_call_of_a_run_that_has_ended_proves_nothing() {
        let mut runs = Runs::default();
        call(&mut runs, 1, None);
        let asked = runs.turn();
        call(&mut runs, 2, Some(1));
        assert_eq!(runs.on_call(asked, 1, Some(1)), Sighting::Overtaken);
        assert_eq!(call(&mut runs, 2, Some(1)), Sighting::Single);
    }

    #[test]
    fn of_twins_the_one_at_the_known_address_stays() {
        let mut runs = Runs::default();
        assert_eq!(call(&mut runs, 1, Some(1)), Sighting::Single);
        assert_eq!(call(&mut runs, 2, Some(1)), Sighting::Single);
        assert_eq!(call(&mut runs, 1, Some(1)), Sighting::Twin);
        assert_eq!(call(&mut runs, 2, Some(1)), Sighting::Impostor);
        assert_eq!(call(&mut runs, 2, Some(1)), Sighting::Impostor);
        assert_eq!(call(&mut runs, 2, None), Sighting::Single, "the other one has ended");
    }
}
