//! How long a slot waits before it is started again.

use std::time::Duration;

use synod_base::Backoff;
use synod_spec::Restart;

use crate::{Desired, Exit, ExitCause, Instance, ObservedInstance};

/// The [`not_before_ms`](crate::Instance::not_before_ms) of what is not started again by itself. As
/// large as readers in any language can hold.
pub const NEVER_MS: u64 = i64::MAX as u64;

/// How long a machine may take to come back. Nobody saw when it went, so that time seems to be part of the life
/// of what ran there.
const MAX_DOWNTIME: Duration = Duration::from_secs(600);

/// What an ended instance leaves to the one after it in its slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RestartState {
    pub(crate) failures: u32,
    pub(crate) not_before_ms: u64,
    pub(crate) previous: Option<Exit>,
}

/// The wait after so many failures in a row: doubles from `backoff_min` to `backoff_max`.
pub(crate) fn backoff(restart: &Restart, failures: u32) -> Duration {
    let backoff = Backoff::new(restart.backoff_min, max_backoff(restart));
    backoff.delay(failures.saturating_sub(1))
}

fn max_backoff(restart: &Restart) -> Duration {
    restart.backoff_max.max(restart.backoff_min)
}

/// Whether the time until which a slot waits is still to come. One that is further away than any
/// wait lasts was written before the clock was set back, and nobody waits for that.
pub(crate) fn is_backing_off(restart: &Restart, not_before_ms: u64, now_ms: u64) -> bool {
    if not_before_ms == NEVER_MS {
        return true;
    }
    let remaining_ms = not_before_ms.saturating_sub(now_ms);
    remaining_ms > 0 && remaining_ms <= millis(max_backoff(restart))
}

/// What `ended`, of the version that is wanted now, leaves to its successor.
///
/// An exit that was asked for wipes the slate clean; a lost node leaves it as it was, and so does an instance that
/// ended with its machine. None costs a wait. But one that is lost again soon may be the program's doing, which
/// crashes its machine or takes all its memory.
pub(crate) fn next_restart_state(
    restart: &Restart,
    ended: ObservedInstance<'_>,
    now_ms: u64,
) -> RestartState {
    let ObservedInstance { instance, status } = ended;
    let exit = status.and_then(|status| status.exit.clone());
    if !ended.is_exited() || instance.desired == Desired::Stop {
        let failures = if ended.is_exited() { 0 } else { instance.failures };
        return RestartState { failures, not_before_ms: 0, previous: exit };
    }
    let ended_ms = exit.as_ref().map_or(now_ms, |exit| exit.at_ms);
    let started_ms = status.and_then(|status| status.started_ms).unwrap_or(ended_ms);
    let is_lost = exit.as_ref().is_some_and(is_lost);
    let downtime = if is_lost { MAX_DOWNTIME } else { Duration::ZERO };
    let ran_long_enough = millis(restart.reset + downtime) <= ended_ms.saturating_sub(started_ms);
    // A task that is given up some time may well take long to fail.
    let prior_failures =
        if ran_long_enough && restart.tries.is_none() { 0 } else { instance.failures };
    if is_lost && (ran_long_enough || !predecessor_was_lost(instance)) {
        return RestartState { failures: prior_failures, not_before_ms: 0, previous: exit };
    }
    // An exit without a cause is a status that somebody else made up: the careful reading.
    let failed = exit.as_ref().is_none_or(|exit| exit.failure);
    let failures = prior_failures + u32::from(failed);
    if failed && restart.tries.is_some_and(|tries| failures >= tries) {
        return RestartState { failures, not_before_ms: NEVER_MS, previous: exit };
    }
    let wait = if failed { backoff(restart, failures) } else { restart.backoff_min };
    // Not from the exit on: that is by the agent's clock. One that is ahead would stretch the wait, and with one
    // that is behind there would be none.
    RestartState { failures, not_before_ms: now_ms.saturating_add(millis(wait)), previous: exit }
}

/// Whether the program most likely ended with its machine, or was killed with all that ran beside it.
fn is_lost(exit: &Exit) -> bool {
    exit.unobserved || exit.cause == ExitCause::ShimLost
}

/// Whether the instance of the same version before it was lost, too.
fn predecessor_was_lost(instance: &Instance) -> bool {
    instance.restarts > 0 && instance.previous_exit.as_ref().is_some_and(is_lost)
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// That a task is given up, for the eye.
pub(crate) fn given_up_message(failures: u32) -> String {
    format!("given up after {failures} {}", if failures == 1 { "try" } else { "tries" })
}

/// A wait for the eye: whole seconds, or milliseconds.
pub(crate) fn format_delay(duration: Duration) -> String {
    match duration.subsec_millis() {
        0 => format!("{}s", duration.as_secs()),
        _ => format!("{}ms", duration.as_millis()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_up_to_max() {
        let [backoff_min, backoff_max] = [1, 60].map(Duration::from_secs);
        let reset = backoff_max;
        let restart = Restart { backoff_min, backoff_max, reset, ok_exit: vec![0], tries: None };
        let waits = [1, 2, 3, 6, 7, 8, 99].map(|failures| backoff(&restart, failures).as_secs());
        assert_eq!(waits, [1, 2, 4, 32, 60, 60, 60]);
        let is_backing_off = |not_before_ms| is_backing_off(&restart, not_before_ms, 5_000);
        assert_eq!(
            [0, 5_000, 5_001, 65_000, 65_001].map(is_backing_off),
            [false, false, true, true, false]
        );
    }
}
