//! `synod why`.

use anyhow::Result;
use clap::Args;
use synod_agent::offline;
use synod_cli_session::{CliSession, run_app_command};
use synod_client::AdminClient;
use synod_correlate::printable;
use synod_daemon::launch::{self, SHORT_DAEMON_TIMEOUT};
use synod_diagnose::{mesh, stalled, why};
use synod_diagnosis::{Cause, Reason};
use synod_logs::{LogReader, trace_id};
use synod_operation::{FailureKind, kind_of};
use synod_term::{Exit, OutputFormat, Terminal, Tone, format_time_ms};

use crate::cause_json::cause_to_json;
use crate::ps;

const NOTHING_RUNNING: &str = "nothing is running; `synod up FILE` starts an app";

/// Diagnose a problem and suggest a fix.
///
/// Follows a symptom to its cause: from a URL to the service behind it, from a waiting service to
/// its dependency, from an exit to what the program printed. The first line states the problem. The
/// next lines give the evidence, each with a command that shows more, and the last line suggests a
/// fix.
#[derive(Debug, Args)]
pub struct WhyArgs {
    /// A service, an app, a subscription, a saga id, a trace id, or a gateway URL, which is
    /// requested once with GET [default: everything that is unhealthy]
    #[arg(value_name = "SERVICE|URL|ID")]
    subject: Option<String>,

    /// The output format
    #[arg(long, value_enum, default_value_t)]
    output: OutputFormat,
}

pub fn run(session: &CliSession, args: &WhyArgs) -> Result<Exit> {
    run_app_command(session, execute(session, args))
}

async fn execute(session: &CliSession, args: &WhyArgs) -> Result<Exit> {
    let CliSession { data_dir, terminal } = session;
    let client = data_dir.client();
    let reader = session.log_reader();
    let subject = args.subject.as_deref();
    if let Some(trace) = subject.and_then(trace_id) {
        let causes = why::diagnose_trace(&client, &reader, &trace).await?;
        return print_causes(terminal, args.output, &causes, Some(&trace));
    }
    let is_running = launch::is_running(&client, data_dir, terminal, SHORT_DAEMON_TIMEOUT).await;
    let is_running = if data_dir.is_remote() { Ok(is_running?) } else { is_running };
    if !matches!(is_running, Ok(true)) {
        let mut causes = why::diagnose_offline(data_dir, subject).await?;
        causes.extend(stalled::disk::full(data_dir));
        if is_running.is_ok() && offline::apps(data_dir.path())?.is_empty() {
            terminal.info(NOTHING_RUNNING);
            return print_causes(terminal, args.output, &causes, None);
        }
        causes.insert(0, why::no_daemon(is_running.err()));
        return print_causes(terminal, args.output, &causes, None);
    }
    let mut examined = subject;
    let causes = match subject {
        Some(url) if url.contains("://") => {
            data_dir.require_local("`synod why URL`")?;
            why::diagnose_url(&client, &reader, url).await?
        }
        Some(name) => diagnose_name(&client, &reader, terminal, name).await?,
        None => {
            let apps = client.apps(None).await?;
            if apps.is_empty() {
                terminal.info(NOTHING_RUNNING);
            } else {
                examined = Some("everything that runs");
            }
            for status in &apps {
                note_audit(&client, terminal, &status.app).await;
            }
            why::diagnose_all(&client, &reader, &apps).await?
        }
    };
    let causes: Vec<_> = stalled::disk::full(data_dir).into_iter().chain(causes).collect();
    print_causes(terminal, args.output, &causes, examined)
}

/// Diagnoses an app or a service, or else a subscription or a saga.
async fn diagnose_name(
    client: &AdminClient,
    reader: &LogReader,
    terminal: &Terminal,
    name: &str,
) -> Result<Vec<Cause>> {
    match ps::resolve_target(client, name).await {
        Ok((app, service)) => {
            note_audit(client, terminal, &app).await;
            why::diagnose_app(client, reader, &app, service.as_deref()).await
        }
        Err(error) if kind_of(&error) == FailureKind::NotFound => {
            why::diagnose_work(client, reader, name).await?.ok_or(error)
        }
        Err(error) => Err(error),
    }
}

async fn note_audit(client: &AdminClient, terminal: &Terminal, app: &str) {
    if let Some(note) = mesh::audit_note(client, app).await {
        terminal.info(&note);
    }
}

/// Prints the causes or, if there are none, that `subject` is healthy.
fn print_causes(
    terminal: &Terminal,
    output: OutputFormat,
    causes: &[Cause],
    subject: Option<&str>,
) -> Result<Exit> {
    if output == OutputFormat::Json {
        terminal.print(&serde_json::to_string_pretty(
            &causes.iter().map(cause_to_json).collect::<Vec<_>>(),
        )?)?;
        return Ok(Exit::Success);
    }
    if let Some(subject) = subject.filter(|_| causes.is_empty()) {
        terminal.print(&format!("{} is healthy", printable(subject, false)))?;
    }
    let terminal = terminal.for_stdout();
    let blocks: Vec<_> =
        causes.iter().map(|cause| format_cause(cause, &terminal).join("\n")).collect();
    if !blocks.is_empty() {
        terminal.print(&blocks.join("\n\n"))?;
    }
    Ok(Exit::Success)
}

/// Formats the problem, the evidence with commands for details, and the remedy.
fn format_cause(cause: &Cause, terminal: &Terminal) -> Vec<String> {
    let mut lines = vec![terminal.paint(Tone::Bold, &printable(&cause.problem, false))];
    for Reason { text, at_ms, command } in &cause.reasons {
        let time = at_ms.map(|at_ms| format!("{} ", format_time_ms(at_ms))).unwrap_or_default();
        let command = command.as_ref().map(|command| format!("  $ {command}")).unwrap_or_default();
        let command = terminal.paint(Tone::Dim, &printable(&command, false));
        lines.push(format!("  {time}{}{command}", printable(text, false)));
    }
    lines.push(format!("  → {}", printable(&cause.remedy, false)));
    lines
}
