//! Waits for a task's run, and prints its output.

use std::io::Write;
use std::time::Duration;

use anyhow::Result;
use synod_logs::{LogLine, LogQuery, LogStream};
use synod_operation::{Failure, FailureKind};
use synod_placement::TaskRun;
use synod_term::printable;
use tokio::sync::oneshot;

use crate::service_target::ServiceTarget;

/// The longest wait for a line that is known to exist.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// The wait for further lines with the timestamp of the last one.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(300);

/// Returns the run once it has ended or `is_reached`, and prints why it cannot start.
pub(super) async fn wait_for_run(
    target: &ServiceTarget<'_>,
    number: u64,
    is_reached: fn(&TaskRun) -> bool,
) -> Result<TaskRun> {
    let mut printed = None;
    let reached = target.watch(|task| {
        let Some(run) = task.runs.get(number) else {
            let message = format!("run {number} is not in the history of {target}");
            return Err(Failure::new(FailureKind::NotFound, message).into());
        };
        let report = task.instances.iter().find(|report| report.instance.run == Some(number));
        if let Some((state @ ("starting" | "waiting"), Some(reason))) =
            report.map(|it| it.state_and_reason(task))
            && printed.replace(reason.clone()).as_ref() != Some(&reason)
        {
            let reason = printable(&reason, false);
            target.session.terminal.info(&format!("run {number} is {state}: {reason}"));
        }
        Ok((run.end.is_some() || is_reached(run)).then(|| run.clone()))
    });
    reached.await
}

/// Prints the run's output, and returns the run once it has ended. Lost output is only a warning,
/// because the exit code must be that of the run.
pub(super) async fn follow_run(target: &ServiceTarget<'_>, number: u64) -> Result<TaskRun> {
    let run = wait_for_run(target, number, |run| run.started_ms.is_some()).await?;
    if run.instance.is_none() {
        return Ok(run);
    }
    let query = LogQuery {
        services: vec![target.service.clone()],
        instance: run.instance.clone(),
        follow: run.end.is_none(),
        ..LogQuery::new(&target.app)
    };
    let (running, ended) = oneshot::channel();
    let wait = async {
        let _running = running;
        if run.end.is_some() { Ok(run) } else { wait_for_run(target, number, |_| false).await }
    };
    let print = async {
        if let Err(error) = print_output(target, query, ended).await {
            target.session.terminal.error(&format!(
                "warning: the output is incomplete: {error:#}; `synod task logs {target} {number}` \
                 prints it again"
            ));
        }
        Ok(())
    };
    Ok(tokio::try_join!(wait, print)?.0)
}

async fn print_output(
    target: &ServiceTarget<'_>,
    query: LogQuery,
    mut ended: oneshot::Receiver<()>,
) -> Result<()> {
    let reader = target.session.log_reader();
    let mut lines = reader.query(query.clone())?;
    let mut printed_us = 0;
    loop {
        let line = tokio::select! {
            biased;
            _ = &mut ended, if query.follow => break,
            line = lines.next() => line?,
        };
        let Some(line) = line else { return Ok(()) };
        print_line(target, &line)?;
        printed_us = line.at_us;
    }
    // A followed log has no end, and may lag behind the run's status.
    let last = reader.query(LogQuery { follow: false, tail: Some(1), ..query })?.next().await?;
    loop {
        let is_behind = last.as_ref().is_some_and(|last| printed_us < last.at_us);
        let timeout = if is_behind { CATCH_UP_TIMEOUT } else { DRAIN_TIMEOUT };
        let Some(line) = tokio::time::timeout(timeout, lines.next()).await.unwrap_or(Ok(None))?
        else {
            anyhow::ensure!(!is_behind, "its last lines did not arrive");
            return Ok(());
        };
        print_line(target, &line)?;
        printed_us = printed_us.max(line.at_us);
    }
}

fn print_line(target: &ServiceTarget<'_>, line: &LogLine) -> std::io::Result<()> {
    let text = line.raw.as_ref().unwrap_or(&line.text);
    let end = if line.continues { "" } else { "\n" };
    if line.stream != LogStream::Stdout || target.is_json {
        return write!(std::io::stderr(), "{text}{end}");
    }
    write!(std::io::stdout(), "{text}{end}")?;
    std::io::stdout().flush()
}
