//! `synod run` and `synod task`.

mod follow;
mod history;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde::Serialize;
use synod_cli_session::wait::WaitArgs;
use synod_cli_session::{CliSession, run_app_command};
use synod_operation::Interrupts;
use synod_placement::{RunOutcome, TaskRun};
use synod_term::Exit;

use crate::service_target::{CommonArgs, ServiceTarget, note_unknown_outcome, wait_within};
use follow::{follow_run, wait_for_run};
use history::describe_run;
pub(crate) use history::describe_task;

const HISTORY_COMMAND: &str = "synod task history";

/// Run a task once, print its output, and exit with its exit code.
///
/// The run has the task's applied version and no standard input, and is never retried. Ctrl-C
/// cancels it. With `--output json`, all its output goes to standard error.
#[derive(Debug, Args)]
pub struct RunArgs {
    /// The task, as TASK or APP/TASK
    task: String,

    /// Print the run's number, and return without waiting
    #[arg(long, short)]
    detach: bool,

    #[command(flatten)]
    common: CommonArgs,

    /// Arguments that follow those of the task's `run`
    #[arg(last = true)]
    args: Vec<String>,
}

/// List, read and cancel the runs of tasks.
#[derive(Debug, Args)]
pub struct TaskArgs {
    #[command(subcommand)]
    command: TaskCommand,

    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Subcommand)]
enum TaskCommand {
    /// List scheduled and one-off runs, and the time of the next one
    History {
        /// The task [default: all]
        task: Option<String>,
    },
    /// Print the output of a run, until it ends
    Logs(RunSelection),
    /// Stop a run
    Cancel {
        #[command(flatten)]
        run: RunSelection,

        #[command(flatten)]
        wait: WaitArgs,
    },
}

#[derive(Debug, Args)]
struct RunSelection {
    /// The task, as TASK or APP/TASK
    task: String,

    /// The run's number, from `synod task history`
    number: u64,
}

#[derive(Serialize)]
struct RunJson(#[serde(with = "synod_jobs::format")] TaskRun);

pub fn run(session: &CliSession, args: &TaskArgs) -> Result<Exit> {
    run_app_command(session, execute(session, args))
}

async fn execute(session: &CliSession, args: &TaskArgs) -> Result<Exit> {
    let find = |task| ServiceTarget::find(session, &args.common, task);
    match &args.command {
        TaskCommand::History { task } => history::print(&find(task.as_deref()).await?).await?,
        TaskCommand::Logs(run) => {
            let target = find(Some(&run.task)).await?;
            report(&target, follow_run(&target, run.number).await?)?;
        }
        TaskCommand::Cancel { run, wait } => {
            let target = find(Some(&run.task)).await?;
            let response = target.api().cancel_run(&target.service, run.number).await?;
            let ended = wait_for_run(&target, run.number, |_| false);
            match wait.deadline() {
                Some(deadline) => {
                    report(&target, wait_within(deadline, HISTORY_COMMAND, ended).await?)?;
                }
                None => target.print_json(&response)?,
            }
        }
    }
    Ok(Exit::Success)
}

pub fn run_once(session: &CliSession, args: &RunArgs) -> Result<Exit> {
    let started = async {
        start(session, args).await.map_err(|error| note_unknown_outcome(error, HISTORY_COMMAND))
    };
    run_app_command(session, started)
}

async fn start(session: &CliSession, args: &RunArgs) -> Result<Exit> {
    let terminal = &session.terminal;
    let target = ServiceTarget::find(session, &args.common, Some(&args.task)).await?;
    let mut interrupts = Interrupts::new()?;
    let response = target.api().start_run(&target.service, args.args.clone()).await?;
    let number = response.number;
    if args.detach {
        terminal.info(&format!("`synod task logs {target} {number}` prints the run's output"));
        match target.is_json {
            true => target.print_json(&response)?,
            false => terminal.print(&number.to_string())?,
        }
        return Ok(Exit::Success);
    }
    let mut is_interrupted = false;
    let cancel = async {
        interrupts.next().await;
        is_interrupted = true;
        terminal.info(&format!("cancelling run {number}; Ctrl-C again stops waiting"));
        target.api().cancel_run(&target.service, number).await?;
        interrupts.next().await;
        Ok(Exit::Interrupted)
    };
    let run = tokio::select! {
        biased;
        exit = cancel => return exit,
        run = follow_run(&target, number) => run?,
    };
    let exit = match run.end.as_ref().map(|end| (end.outcome, end.exit_code.map(u8::try_from))) {
        Some((RunOutcome::Succeeded, _)) => Exit::Success,
        _ if is_interrupted => Exit::Interrupted,
        Some((RunOutcome::Failed, Some(Ok(code @ 1..)))) => Exit::Command(code),
        Some((RunOutcome::Unknown, _)) => Exit::Unreachable,
        _ => Exit::Failed,
    };
    report(&target, run)?;
    Ok(exit)
}

fn report(target: &ServiceTarget<'_>, run: TaskRun) -> Result<()> {
    target.session.terminal.info(&format!("{target}: {}", describe_run(&run)));
    target.print_json(&RunJson(run))
}
