use synod_placement::{Exit, ExitCause, Job, ObservedInstance, Phase, RunOutcome};
use synod_rollout::{follow_instances, follow_schedule};

use crate::{job, ready_instance};

const HOUR_MS: u64 = 3_600_000;

/// Returns an hourly task after decisions at `hours`. None of its runs gets an instance.
fn hourly(overlap: &str, hours: &[u64]) -> Job {
    let mut job =
        job(&format!("kind = 'task'\nschedule = '0 * * * *'\noverlap = '{overlap}'\nhistory = 2"));
    for hour in hours {
        job.runs = follow_schedule(&job, hour * HOUR_MS);
        job.runs = follow_instances(&job, &[], hour * HOUR_MS);
    }
    job
}

fn history(job: &Job) -> Vec<(u64, Option<RunOutcome>)> {
    let runs = job.runs.list.iter();
    runs.map(|run| (run.scheduled_ms.unwrap() / HOUR_MS, run.end.as_ref().map(|end| end.outcome)))
        .collect()
}

#[test]
fn overlap_rule_decides_about_a_due_run() {
    let (skipped, cancelled) = (Some(RunOutcome::Skipped), Some(RunOutcome::Cancelled));
    assert_eq!(history(&hourly("all", &[0, 1, 2])), [(1, None), (2, None)]);
    assert_eq!(history(&hourly("skip", &[0, 1, 2, 3, 4])), [(1, None), (3, skipped), (4, skipped)]);
    assert_eq!(history(&hourly("replace", &[0, 1, 2, 2])), [(1, cancelled), (2, None)]);
}

#[test]
fn clock_jumps_neither_repeat_runs_nor_stop_the_schedule() {
    assert_eq!(history(&hourly("all", &[0, 500, 499, 500])), [(500, None)]);
    assert_eq!(history(&hourly("all", &[0, 500, 1, 2])), [(500, None), (2, None)]);
}

#[test]
fn restored_task_repeats_no_run() {
    let mut job = hourly("all", &[0, 1, 2]);
    job.runs.list[0].started_ms = Some(HOUR_MS);
    job.runs.mark_restored();
    for hour in [10, 11] {
        job.runs = follow_schedule(&job, hour * HOUR_MS);
    }
    assert_eq!(history(&job), [(1, None), (2, Some(RunOutcome::Unknown)), (11, None)]);
}

#[test]
fn outcome_follows_the_instance() {
    let (mut job, (mut instance, mut status)) = (hourly("all", &[0, 1]), ready_instance());
    instance.run = Some(1);
    job.runs = follow_instances(&job, &[ObservedInstance { instance: &instance, status: None }], 0);
    let end = |instances: &[ObservedInstance<'_>]| {
        let end = follow_instances(&job, instances, 0).list.remove(0).end.unwrap();
        (end.outcome, end.exit_code)
    };
    assert_eq!(end(&[]), (RunOutcome::Unknown, None));
    for (cause, failure, expected) in [
        (ExitCause::Code(0), false, (RunOutcome::Succeeded, Some(0))),
        (ExitCause::Signal(9), true, (RunOutcome::Failed, Some(137))),
        (ExitCause::ShimLost, true, (RunOutcome::Unknown, None)),
    ] {
        status.phase = Phase::Exited;
        status.exit = Some(Exit { cause, failure, at_ms: 2, unobserved: false });
        assert_eq!(
            end(&[ObservedInstance { instance: &instance, status: Some(&status) }]),
            expected
        );
    }
}
