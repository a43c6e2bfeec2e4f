//! How long a slot waits before it is started again.

use std::time::Duration;

use synod_base::Backoff;
use synod_spec::Restart;

use crate::{Desired, Exit, ExitCause, Instance, Observed};

/// The [`not_before_ms`](crate::Instance::not_before_ms) of what is not started again by itself. As
/// large as readers in any language can hold.
pub const NEVER_MS: u64 = i64::MAX as u64;

/// How long a machine may take to come back. Nobody saw when it went, so that time seems to be part of the life
/// of what ran there.
const AWAY_MAX: Duration = Duration::from_secs(600);

/// What an ended instance leaves to the one after it in its slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Legacy {
    pub(crate) failures: u32,
    pub(crate) not_before_ms: u64,
    pub(crate) previous: Option<Exit>,
}

/// The wait after so many failures in a row: doubles from `backoff_min` to `backoff_max`.
pub(crate) fn backoff(restart: &Restart, failures: u32) -> Duration {
    let backoff = Backoff::new(restart.backoff_min, longest(restart));
    backoff.delay(failures.saturating_sub(1))
}

fn longest(restart: &Restart) -> Duration {
    restart.backoff_max.max(restart.backoff_min)
}

/// Whether the time until which a slot waits is still to come. One that is further away than any
/// wait lasts was written before the clock was set back, and nobody waits for that.
pub(crate) fn is_ahead(restart: &Restart, not_before_ms: u64, now_ms: u64) -> bool {
    if not_before_ms == NEVER_MS {
        return true;
    }
    let left_ms = not_before_ms.saturating_sub(now_ms);
    left_ms > 0 && left_ms <= millis(longest(restart))
}

/// What `ended`, of the version that is wanted now, leaves to its successor.
///
/// An exit that was asked for wipes the slate clean; a lost node leaves it as it was, and so does an instance that
/// ended with its machine. None costs a wait. But one that is lost again soon may be the program's doing, which
/// crashes its machine or takes all its memory.
pub(crate) fn legacy(restart: &Restart, ended: Observed<'_>, now_ms: u64) -> Legacy {
    let Observed { instance, status } = ended;
    let exit = status.and_then(|status| status.exit.clone());
    if !ended.is_exited() || instance.desired == Desired::Stop {
        let failures = if ended.is_exited() { 0 } else { instance.failures };
        return Legacy { failures, not_before_ms: 0, previous: exit };
    }
    let ended_ms = exit.as_ref().map_or(now_ms, |exit| exit.at_ms);
    let started_ms = status.and_then(|status| status.started_ms).unwrap_or(ended_ms);
    let is_lost = exit.as_ref().is_some_and(is_lost);
    let away = if is_lost { AWAY_MAX } else { Duration::ZERO };
    let ran_well = millis(restart.reset + away) <= ended_ms.saturating_sub(started_ms);
    // A task that is given up some time may well take long to fail.
    let before = if ran_well && restart.tries.is_none() { 0 } else { instance.failures };
    if is_lost && (ran_well || !follows_lost(instance)) {
        return Legacy { failures: before, not_before_ms: 0, previous: exit };
    }
    // An exit without a cause is a status that somebody else made up: the careful reading.
    let failed = exit.as_ref().is_none_or(|exit| exit.failure);
    let failures = before + u32::from(failed);
    if failed && restart.tries.is_some_and(|tries| failures >= tries) {
        return Legacy { failures, not_before_ms: NEVER_MS, previous: exit };
    }
    let wait = if failed { backoff(restart, failures) } else { restart.backoff_min };
    // Not from the exit on: that is by the agent's clock. One that is ahead would stretch the wait, and with one
    // that is behind there would be none.
    Legacy { failures, not_before_ms: now_ms.saturating_add(millis(wait)), previous: exit }
}

/// Whether the program most likely ended with its machine, or was killed with all that ran beside it.
fn is_lost(exit: &Exit) -> bool {
    exit.unseen || exit.cause == ExitCause::ShimLost
}

/// Whether the instance of the same version before it was lost, too.
fn follows_lost(instance: &Instance) -> bool {
    instance.restarts > 0 && instance.previous.as_ref().is_some_and(is_lost)
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// That a task is given up, for the eye.
pub(crate) fn given_up(failures: u32) -> String {
    format!("given up after {failures} {}", if failures == 1 { "try" } else { "tries" })
}

/// A wait for the eye: whole seconds, or milliseconds.
pub(crate) fn show(duration: Duration) -> String {
    match duration.subsec_millis() {
        0 => format!("{}s", duration.as_secs()),
        _ => format!("{}ms", duration.as_millis()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_doubles_from_the_least_to_the_most() {
        let [backoff_min, backoff_max] = [1, 60].map(Duration::from_secs);
        let reset = backoff_max;
        let restart = Restart { backoff_min, backoff_max, reset, ok_exit: vec![0], tries: None };
        let waits = [1, 2, 3, 6, 7, 8, 99].map(|failures| backoff(&restart, failures).as_secs());
        assert_eq!(waits, [1, 2, 4, 32, 60, 60, 60]);
        let is_ahead = |not_before_ms| is_ahead(&restart, not_before_ms, 5_000);
        assert_eq!(
            [0, 5_000, 5_001, 65_000, 65_001].map(is_ahead),
            [false, false, true, true, false]
        );
    }
}
