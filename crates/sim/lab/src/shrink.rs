//! Making a failing script small.
//!
//! A seed does not shrink: another seed is another world. A script does, because what it leaves
//! open hangs on names and not on the order of draws (see [`synod_record::Script`]). What can go is
//! taken away, coarse before fine: the time behind the failure, clients, calls, faults, members,
//! dials, and at last the fate of single messages, which are written down one by one once few
//! enough of them are left. A smaller script is kept only if *the same oracle* fires: any other
//! violation is another story. The order is that of the DEMi work (Scott et al., NSDI 2016); each
//! reduction is delta debugging's (Zeller and Hildebrandt, TSE 2002).

mod delta_debug;
mod passes;

use synod_record::{Script, ScriptedMessageFault, Violation};

/// Runs scripts for the shrinker.
pub trait ScriptRunner {
    /// What the script breaks.
    fn run(&mut self, script: &Script) -> Option<Violation>;

    /// What became of every message in a run of the script; nothing if that is not known, and then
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

/// A failure after shrinking.
#[derive(Clone, Debug, PartialEq)]
pub struct ShrunkFailure {
    /// The smallest script found.
    pub script: Script,
    /// What it breaks.
    pub violation: Violation,
    /// How many scripts were run for it.
    pub replays: u32,
}

impl ShrunkFailure {
    /// How many things the script says to happen.
    #[must_use]
    pub fn event_count(&self) -> usize {
        event_count(&self.script)
    }
}

/// The most scripts that are run to shrink one.
pub const REPLAYS_MAX: u32 = 2_000;

/// Makes a script that breaks something small, running no more than `replays_max` others.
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

/// The smallest script so far, and how it is looked for.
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

    /// Takes a smaller script if it breaks the same.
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

    /// Takes the script if it breaks the same after this change.
    fn try_change(&mut self, change: impl FnOnce(&mut Script)) -> bool {
        let mut candidate = self.best.clone();
        change(&mut candidate);
        self.try_candidate(candidate)
    }
}

/// How many things a script says to happen.
#[must_use]
pub fn event_count(script: &Script) -> usize {
    script.calls.len() + script.faults.len() + script.message_faults.len()
}

#[cfg(test)]
mod tests;
