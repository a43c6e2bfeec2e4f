//! Adds a task's scheduled runs, and records the outcome of each run.

use synod_delivery::CronSchedule;
use synod_placement::{
    Desired, Exit, ExitCause, Job, JobState, ObservedInstance, RunEnd, RunOutcome, TaskRun,
    TaskRuns,
};
use synod_spec::{RunOverlap, TaskSchedule};

/// A clock that is set back by less repeats no run. After a larger correction the schedule follows
/// the new time, because it could otherwise stop for years.
const CLOCK_CORRECTION_MS: u64 = 3 * 3_600_000;
/// A result stays this long even in a full history, so that `synod run` can read it.
const RESULT_KEPT_MS: u64 = 10_000;

/// Returns the task's runs with the occurrence that is due. Of several missed occurrences, only the
/// last is run.
#[must_use]
pub fn follow_schedule(job: &Job, now_ms: u64) -> TaskRuns {
    let mut runs = job.runs.clone();
    let schedule = job.spec.schedule.as_ref().filter(|_| job.state == JobState::Run);
    let cron = schedule.and_then(|it| CronSchedule::new(it.cron.as_ref()?, &it.zone).ok());
    let Some((schedule, cron)) = schedule.zip(cron) else {
        return TaskRuns { next_ms: None, ..runs };
    };
    match runs.next_ms {
        Some(next_ms) if next_ms <= now_ms => {
            if schedule.overlap == RunOverlap::Replace && runs.active().next().is_some() {
                // The occurrence stays due until the other runs have ended.
                runs.cancel_all("the next scheduled run replaced it");
                return runs;
            }
            let due_ms = cron.due_times(next_ms, now_ms, 1).pop().unwrap_or(next_ms);
            add_occurrence(&mut runs, schedule.overlap, due_ms, now_ms);
        }
        Some(next_ms) if cron.next(now_ms + CLOCK_CORRECTION_MS).is_none_or(|ms| ms >= next_ms) => {
            return runs;
        }
        _ => {}
    }
    TaskRuns { next_ms: cron.next(now_ms), ..runs }
}

fn add_occurrence(runs: &mut TaskRuns, overlap: RunOverlap, due_ms: u64, now_ms: u64) {
    let allowed = if overlap == RunOverlap::All { TaskRuns::ACTIVE_MAX } else { 1 };
    let blocker = runs.active().next().filter(|_| runs.active().count() >= allowed);
    let end = blocker.map(|run| RunEnd {
        at_ms: now_ms,
        outcome: RunOutcome::Skipped,
        exit_code: None,
        reason: Some(format!("run {} had not finished", run.number)),
    });
    let run = runs.push(now_ms);
    (run.scheduled_ms, run.end) = (Some(due_ms), end);
}

/// Returns the task's runs with the state of their `instances`, and without those past the history.
#[must_use]
pub fn follow_instances(job: &Job, instances: &[ObservedInstance<'_>], now_ms: u64) -> TaskRuns {
    let mut runs = job.runs.clone();
    for run in runs.list.iter_mut().filter(|run| run.end.is_none()) {
        let own = instances.iter().filter(|observed| observed.instance.run == Some(run.number));
        let own = own.max_by_key(|observed| observed.instance.desired);
        if let Some(placed) = own.filter(|observed| observed.instance.desired != Desired::Hold) {
            run.instance = Some(placed.instance.id.clone());
            run.started_ms = placed.status.and_then(|status| status.started_ms).or(run.started_ms);
        }
        run.end = match own {
            Some(own) if !own.is_exited() => None,
            None if run.instance.is_none() && run.should_run() => None,
            _ => Some(run_end(job, run, own, now_ms)),
        };
    }
    let history = job.spec.schedule.as_ref().map_or(TaskSchedule::DEFAULT_HISTORY, |it| it.history);
    prune(&mut runs, history as usize, now_ms);
    runs
}

/// `exited` is `None` if the run has no instance any more.
fn run_end(job: &Job, run: &TaskRun, exited: Option<&ObservedInstance<'_>>, now_ms: u64) -> RunEnd {
    let exit = exited.and_then(|observed| observed.status?.exit.as_ref());
    let was_stopped = exited.is_none_or(|observed| observed.instance.desired == Desired::Stop);
    let (outcome, reason) = match exit {
        _ if was_stopped && !run.should_run() => (RunOutcome::Cancelled, run.cancel_reason.clone()),
        Some(Exit { cause: ExitCause::ShimLost, .. }) | None => {
            (RunOutcome::Unknown, Some("its instance was lost, and may have done its work".into()))
        }
        Some(Exit { cause: ExitCause::Code(code), .. })
            if job.spec.restart.ok_exit.contains(code) && !was_stopped =>
        {
            (RunOutcome::Succeeded, None)
        }
        Some(exit) => (RunOutcome::Failed, Some(format!("it {}", exit.cause))),
    };
    let exit_code = exit.and_then(|exit| match exit.cause {
        ExitCause::Code(code) => Some(code),
        ExitCause::Signal(signal) => Some(128 + signal),
        _ => None,
    });
    RunEnd { at_ms: exit.map_or(now_ms, |exit| exit.at_ms), outcome, exit_code, reason }
}

/// Keeps the `history` runs that ended last. Skipped runs count separately, so that they displace
/// no result. The newest run always stays, because it holds the count.
fn prune(runs: &mut TaskRuns, history: usize, now_ms: u64) {
    let newest = runs.list.last().map(|run| run.number);
    for is_skipped in [false, true] {
        let ended = runs.list.iter().filter_map(|run| {
            let end = run.end.as_ref()?;
            (is_skipped == (end.outcome == RunOutcome::Skipped)).then_some((end.at_ms, run.number))
        });
        let mut oldest: Vec<_> = ended.collect();
        oldest.sort_unstable();
        oldest.truncate(oldest.len().saturating_sub(history));
        oldest.retain(|(at_ms, _)| at_ms.abs_diff(now_ms) >= RESULT_KEPT_MS);
        runs.list.retain(|run| {
            Some(run.number) == newest || oldest.iter().all(|(_, number)| *number != run.number)
        });
    }
}
