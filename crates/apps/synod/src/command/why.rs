//! `synod why`.

mod facts;
mod failing;
mod logged;
mod past;
mod request;
mod trace;

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use synod_agent::log::{LogReader, trace_id};
use synod_agent::offline;
use synod_diagnosis::{Cause, Reason, SLOW_MS, causes, of_answer};
use synod_jobs::AppStatus;

use super::{Output, Session, ps, stalled};
use crate::client::Client;
use crate::launch::{self, GLANCE_MAX};
use crate::log_lines::moment_ms;
use crate::outcome::Exit;
use crate::terminal::{Terminal, Tone, printable};
pub(crate) use trace::of_trace;

/// Diagnose a problem and suggest a fix.
///
/// Follows a symptom to its cause: from a URL to the service behind it, from a waiting service to
/// its dependency, from an exit to what the program printed. The first line says what is wrong. The
/// next lines give the evidence, each with a command that shows more, and the last line says what
/// to do.
#[derive(Debug, Args)]
pub(crate) struct WhyArgs {
    /// A service, an app, a trace id, or a gateway URL, which is requested once with GET
    /// [default: everything that is unhealthy]
    #[arg(value_name = "SERVICE|URL|ID")]
    what: Option<String>,

    /// The output format
    #[arg(long, value_enum, default_value_t)]
    output: Output,
}

pub(crate) async fn run(session: &Session, args: &WhyArgs) -> Result<Exit> {
    let Session { data_dir, terminal } = session;
    let client = Client::new(&data_dir.socket());
    let reader = LogReader::new(data_dir.path());
    let what = args.what.as_deref();
    if let Some(trace) = what.and_then(trace_id) {
        let found = of_trace(&client, &reader, &trace).await?;
        return show(terminal, args.output, &found, &trace);
    }
    let is_there = launch::is_there(&client, data_dir, terminal, GLANCE_MAX).await;
    if !matches!(is_there, Ok(true)) {
        let mut found = facts::without_daemon(session, what).await?;
        found.extend(stalled::disk::full(data_dir));
        if is_there.is_ok() && offline::apps(data_dir.path())?.is_empty() {
            terminal.say("nothing runs; `synod up FILE` starts an app");
            return show(terminal, args.output, &found, "everything that runs");
        }
        found.insert(0, no_daemon(is_there.err()));
        return show(terminal, args.output, &found, "the daemon");
    }
    let found = match what {
        Some(url) if url.contains("://") => {
            let apps = client.apps(None).await?;
            let trace = synod_sys::random::hex(16)?;
            let answer = request::ask(&client, &reader, &apps, url, &trace).await?;
            let app = answer.service.as_deref().and_then(|name| name.split_once('/'));
            let apps =
                apps.into_iter().filter(|status| app.is_some_and(|(app, _)| app == status.app));
            let facts = facts::of_apps(&client, &reader, &apps.collect::<Vec<_>>()).await?;
            let mut found = of_answer(&answer, &facts);
            // Services send their spans some seconds later.
            if let Some(first) =
                found.first_mut().filter(|_| answer.status >= 500 || answer.took_ms >= SLOW_MS)
            {
                first.why.push(of_its_trace(&trace));
            }
            found
        }
        Some(word) => {
            let (app, service) = ps::find(&client, word).await?;
            let apps = client.apps(Some(&app)).await?;
            let mut facts = facts::of_apps(&client, &reader, &apps).await?;
            failing::add(&client, &reader, &mut facts, service.as_deref()).await?;
            let service = service.as_deref();
            let mut found = causes(&facts, service.map(|service| (app.as_str(), service)));
            found.extend(stalled::causes(&client, &app, service).await);
            found
        }
        None => {
            let apps = client.apps(None).await?;
            if apps.is_empty() {
                terminal.say("nothing runs; `synod up FILE` starts an app");
            }
            of_all(&client, &reader, &apps).await?
        }
    };
    let found: Vec<_> = stalled::disk::full(data_dir).into_iter().chain(found).collect();
    show(terminal, args.output, &found, what.unwrap_or("everything that runs"))
}

/// All that is not well in these apps.
pub(crate) async fn of_all(
    client: &Client,
    reader: &LogReader,
    apps: &[AppStatus],
) -> Result<Vec<Cause>> {
    let mut facts = facts::of_apps(client, reader, apps).await?;
    failing::add(client, reader, &mut facts, None).await?;
    let mut found = causes(&facts, None);
    for status in apps {
        found.extend(stalled::causes(client, &status.app, None).await);
    }
    Ok(found)
}

fn of_its_trace(trace: &str) -> Reason {
    let text = "services that tell of traces soon tell more about this request".to_owned();
    Reason { text, at_ms: None, command: Some(format!("synod why {trace}")) }
}

fn no_daemon(error: Option<anyhow::Error>) -> Cause {
    let why = Reason {
        text: error
            .map_or_else(|| "instances run on without it".to_owned(), |error| format!("{error:#}")),
        at_ms: None,
        command: Some("synod ps".into()),
    };
    Cause {
        app: None,
        service: None,
        rule: "no-daemon",
        wrong: "no daemon runs, so nobody restarts what ends, and what waits is not known".into(),
        why: vec![why],
        remedy: "`synod daemon start` takes everything up again".into(),
    }
}

/// A cause as programs read it.
#[derive(Serialize)]
pub(super) struct Told<'a> {
    app: &'a Option<String>,
    service: &'a Option<String>,
    rule: &'a str,
    wrong: &'a str,
    why: Vec<ToldReason<'a>>,
    remedy: &'a str,
}

#[derive(Serialize)]
struct ToldReason<'a> {
    text: &'a str,
    at_ms: Option<u64>,
    command: Option<&'a str>,
}

fn show(terminal: &Terminal, output: Output, causes: &[Cause], what: &str) -> Result<Exit> {
    if output == Output::Json {
        terminal
            .data(&serde_json::to_string_pretty(&causes.iter().map(told).collect::<Vec<_>>())?)?;
        return Ok(Exit::Done);
    }
    if causes.is_empty() {
        terminal.data(&format!("{} is well", printable(what, false)))?;
    }
    let terminal = terminal.for_data();
    let shown: Vec<_> = causes.iter().map(|cause| lines(cause, &terminal).join("\n")).collect();
    if !shown.is_empty() {
        terminal.data(&shown.join("\n\n"))?;
    }
    Ok(Exit::Done)
}

pub(super) fn told(cause: &Cause) -> Told<'_> {
    let Cause { app, service, rule, wrong, why, remedy } = cause;
    let why = why.iter().map(|Reason { text, at_ms, command }| ToldReason {
        text,
        at_ms: *at_ms,
        command: command.as_deref(),
    });
    Told { app, service, rule, wrong, why: why.collect(), remedy }
}

/// What is wrong, then why, each with the command that shows more, then what to do.
fn lines(cause: &Cause, terminal: &Terminal) -> Vec<String> {
    let mut lines = vec![terminal.paint(Tone::Strong, &printable(&cause.wrong, false))];
    for Reason { text, at_ms, command } in &cause.why {
        let at = at_ms.map(|at_ms| format!("{} ", moment_ms(at_ms))).unwrap_or_default();
        let command = command.as_ref().map(|command| format!("  $ {command}")).unwrap_or_default();
        let command = terminal.paint(Tone::Faint, &printable(&command, false));
        lines.push(format!("  {at}{}{command}", printable(text, false)));
    }
    lines.push(format!("  → {}", printable(&cause.remedy, false)));
    lines
}
