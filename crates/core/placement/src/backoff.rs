//! Restart backoff of a slot.

use std::time::Duration;

use synod_base::Backoff;
use synod_spec::{Restart, RestartWhen};

use crate::{Desired, Exit, ExitCause, Instance, ObservedInstance};

/// The [`not_before_ms`](crate::Instance::not_before_ms) of an instance that is never restarted
/// automatically. It fits a signed integer, so that clients in any language can read it.
pub const NEVER_MS: u64 = i64::MAX as u64;

/// The longest expected downtime of a machine. The time of a crash is not recorded, so the downtime
/// looks like run time. A lost instance must therefore run this much longer before its failure
/// count resets.
const MAX_DOWNTIME: Duration = Duration::from_secs(600);

/// The restart state that an instance inherits from its predecessor in the slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RestartState {
    pub(crate) failures: u32,
    pub(crate) not_before_ms: u64,
    pub(crate) previous_exit: Option<Exit>,
}

/// Returns the delay after `failures` consecutive failures. It doubles from `backoff_min` to
/// `backoff_max`.
pub(crate) fn backoff(restart: &Restart, failures: u32) -> Duration {
    let backoff = Backoff::new(restart.backoff_min, max_backoff(restart));
    backoff.delay(failures.saturating_sub(1))
}

fn max_backoff(restart: &Restart) -> Duration {
    restart.backoff_max.max(restart.backoff_min)
}

/// Returns whether `not_before_ms` is still in the future. A time beyond the maximum backoff was
/// written before the clock was set back, and is ignored.
pub(crate) fn is_backing_off(restart: &Restart, not_before_ms: u64, now_ms: u64) -> bool {
    if not_before_ms == NEVER_MS {
        return true;
    }
    let remaining_ms = not_before_ms.saturating_sub(now_ms);
    remaining_ms > 0 && remaining_ms <= millis(max_backoff(restart))
}

/// Returns the restart state for the successor of `ended`, an instance of the current version.
///
/// A requested stop resets the failure count, while a lost node or a machine shutdown leaves it
/// unchanged. None of these causes a delay. A second loss in a short time does count as a failure,
/// because the program may be crashing its machine or exhausting its memory.
pub(crate) fn next_restart_state(
    restart: &Restart,
    ended: ObservedInstance<'_>,
    now_ms: u64,
) -> RestartState {
    let ObservedInstance { instance, status } = ended;
    let exit = status.and_then(|status| status.exit.clone());
    if !ended.is_exited() || instance.desired == Desired::Stop {
        let failures = if instance.desired == Desired::Stop { 0 } else { instance.failures };
        return RestartState { failures, not_before_ms: 0, previous_exit: exit };
    }
    let ended_ms = exit.as_ref().map_or(now_ms, |exit| exit.at_ms);
    let started_ms = status.and_then(|status| status.started_ms).unwrap_or(ended_ms);
    let is_lost = exit.as_ref().is_some_and(is_lost);
    let downtime = if is_lost { MAX_DOWNTIME } else { Duration::ZERO };
    let ran_long_enough = millis(restart.reset + downtime) <= ended_ms.saturating_sub(started_ms);
    // With a limit on attempts, a long run does not reset the count: a task may be slow to fail.
    let prior_failures =
        if ran_long_enough && restart.tries.is_none() { 0 } else { instance.failures };
    if is_lost && (ran_long_enough || !predecessor_was_lost(instance)) {
        return RestartState { failures: prior_failures, not_before_ms: 0, previous_exit: exit };
    }
    // Our agent always records the exit. If it is missing, assume a failure.
    let failed = exit.as_ref().is_none_or(|exit| exit.failure);
    let failures = prior_failures + u32::from(failed);
    let tries = if restart.when == RestartWhen::Never { Some(1) } else { restart.tries };
    // A lost service is always started again.
    let is_lost_service = is_lost && restart.when != RestartWhen::Always;
    if failed && !is_lost_service && tries.is_some_and(|tries| failures >= tries) {
        return RestartState { failures, not_before_ms: NEVER_MS, previous_exit: exit };
    }
    let wait = if failed { backoff(restart, failures) } else { restart.backoff_min };
    // Count from now, because the exit time comes from the agent's clock. Skew would stretch or
    // skip the delay.
    RestartState {
        failures,
        not_before_ms: now_ms.saturating_add(millis(wait)),
        previous_exit: exit,
    }
}

/// Returns whether the program most likely died with its machine, or was killed together with its
/// shim.
fn is_lost(exit: &Exit) -> bool {
    exit.unobserved || exit.cause == ExitCause::ShimLost
}

/// Returns whether the previous instance of the same version was also lost.
fn predecessor_was_lost(instance: &Instance) -> bool {
    instance.restarts > 0 && instance.previous_exit.as_ref().is_some_and(is_lost)
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

pub(crate) fn given_up_message(failures: u32) -> String {
    format!("given up after {failures} {}", if failures == 1 { "try" } else { "tries" })
}

/// Formats a delay in whole seconds if possible, otherwise in milliseconds.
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
        let restart = Restart {
            backoff_min,
            backoff_max,
            reset,
            ok_exit: vec![0],
            tries: None,
            when: RestartWhen::Always,
        };
        let waits = [1, 2, 3, 6, 7, 8, 99].map(|failures| backoff(&restart, failures).as_secs());
        assert_eq!(waits, [1, 2, 4, 32, 60, 60, 60]);
        let is_backing_off = |not_before_ms| is_backing_off(&restart, not_before_ms, 5_000);
        assert_eq!(
            [0, 5_000, 5_001, 65_000, 65_001].map(is_backing_off),
            [false, false, true, true, false]
        );
    }
}
