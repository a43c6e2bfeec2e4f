//! Minimizes a failing script.
//!
//! A seed cannot be shrunk, because another seed yields an unrelated run. A script can, because its
//! remaining random choices are keyed by name rather than by draw order (see
//! [`synod_record::Script`]).
//!
//! Passes run from coarse to fine: time after the failure, clients, faults, calls, members,
//! parameters, and then individual messages, once few enough remain to list them. A smaller script
//! is kept only if *the same oracle* fires, since any other violation is a different failure. The
//! order follows DEMi (Scott et al., NSDI 2016); each reduction uses delta debugging (Zeller and
//! Hildebrandt, TSE 2002).

mod delta_debug;
mod passes;

use synod_record::{Script, ScriptedMessageFault, Violation};

/// Runs scripts for the shrinker.
pub trait ScriptRunner {
    /// Runs the script and returns its violation, if any.
    fn run(&mut self, script: &Script) -> Option<Violation>;

    /// Runs the script and returns the delivery outcome of every message. If the result is empty,
    /// messages are not shrunk.
    fn message_faults(&mut self, script: &Script) -> Vec<ScriptedMessageFault> {
        let _ = script;
        Vec::new()
    }
}

impl<F: FnMut(&Script) -> Option<Violation>> ScriptRunner for F {
    fn run(&mut self, script: &Script) -> Option<Violation> {
        self(script)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct ShrunkFailure {
    /// The smallest script found.
    pub script: Script,
    pub violation: Violation,
    /// Number of candidate scripts run.
    pub replays: u32,
}

impl ShrunkFailure {
    /// Counts the script's calls, faults and message faults.
    #[must_use]
    pub fn event_count(&self) -> usize {
        event_count(&self.script)
    }
}

/// Default replay limit for shrinking one script.
pub const REPLAYS_MAX: u32 = 2_000;

/// Minimizes a failing script, running at most `replays_max` candidates.
pub fn shrink(
    script: &Script,
    violation: &Violation,
    replays_max: u32,
    runner: &mut impl ScriptRunner,
) -> ShrunkFailure {
    let mut shrinker = Shrinker {
        best: script.clone(),
        violation: violation.clone(),
        replays: 0,
        replays_max,
        runner,
    };
    loop {
        let before = shrinker.best.clone();
        passes::shorten_duration(&mut shrinker);
        passes::drop_clients(&mut shrinker);
        passes::drop_faults(&mut shrinker);
        passes::drop_calls(&mut shrinker);
        passes::drop_members(&mut shrinker);
        passes::reset_params(&mut shrinker);
        passes::minimize_message_faults(&mut shrinker);
        passes::simplify_faults(&mut shrinker);
        passes::simplify_calls(&mut shrinker);
        if shrinker.best == before || shrinker.is_exhausted() {
            break;
        }
    }
    ShrunkFailure {
        script: shrinker.best,
        violation: shrinker.violation,
        replays: shrinker.replays,
    }
}

/// Holds the smallest failing script so far and the replay budget.
struct Shrinker<'a, S> {
    best: Script,
    violation: Violation,
    replays: u32,
    replays_max: u32,
    runner: &'a mut S,
}

impl<S: ScriptRunner> Shrinker<'_, S> {
    fn is_exhausted(&self) -> bool {
        self.replays >= self.replays_max
    }

    /// Keeps `candidate` and returns `true` if it violates the same oracle.
    fn try_candidate(&mut self, candidate: Script) -> bool {
        if candidate == self.best || self.is_exhausted() {
            return false;
        }
        self.replays += 1;
        match self.runner.run(&candidate) {
            Some(violation) if violation.oracle == self.violation.oracle => {
                self.best = candidate;
                self.violation = violation;
                true
            }
            _ => false,
        }
    }

    /// Applies `change` to a copy of the best script and tries it as a candidate.
    fn try_change(&mut self, change: impl FnOnce(&mut Script)) -> bool {
        let mut candidate = self.best.clone();
        change(&mut candidate);
        self.try_candidate(candidate)
    }
}

/// Counts a script's calls, faults and message faults.
#[must_use]
pub fn event_count(script: &Script) -> usize {
    script.calls.len() + script.faults.len() + script.message_faults.len()
}

#[cfg(test)]
mod tests;
