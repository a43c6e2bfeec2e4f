//! The restart policy of a node that cannot reach the control loop.

use std::time::Duration;

use synod_spec::Kind;

use crate::backoff::{NEVER_MS, next_restart_state};
use crate::{Instance, Job, ObservedInstance};

/// Returns the delay before a node starts `ended` again by itself, and the instance with its new
/// failure count. Returns `None` for a task or a singleton, and if the control loop
/// would not restart it either.
#[must_use]
pub fn local_restart(job: &Job, ended: ObservedInstance<'_>) -> Option<(Duration, Instance)> {
    let next = next_restart_state(&job.spec.restart, ended, 0);
    if job.spec.kind == Kind::Task
        || job.spec.singleton
        || ended.has_finished(job)
        || next.not_before_ms == NEVER_MS
    {
        return None;
    }
    let instance = Instance {
        failures: next.failures,
        restarts: ended.instance.restarts.saturating_add(1),
        previous_exit: next.previous_exit,
        ..ended.instance.clone()
    };
    Some((Duration::from_millis(next.not_before_ms), instance))
}
