//! `synod projection …`: read models, and how they are rebuilt.

use std::io::IsTerminal;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::json;
use synod_api::ProjectionChange;
use synod_cli_session::named::{self, Named};
use synod_cli_session::{Session, of_apps};
use synod_client::{AdminClient, AppClient, ResponseFuture};
use synod_daemon::launch;
use synod_events::{ProjectionStatus, RebuildStatus};
use synod_operation::{Failure, FailureKind, Interrupts};
use synod_term::{Exit, Output, Table, is_sure};
use tokio::time::{Instant, sleep};

/// A request that changes a service's read model.
type Route<'a> = fn(AppClient<'a>, &str) -> ResponseFuture<'a, ProjectionChange>;

/// List read models, and rebuild them while they serve.
///
/// A read model is a service that has a `data` directory and receives events from a subscription.
#[derive(Debug, Args)]
pub struct ProjectionArgs {
    /// The output format
    #[arg(long, value_enum, default_value_t, global = true)]
    output: Output,

    #[command(subcommand)]
    verb: ProjectionVerb,
}

#[derive(Debug, Subcommand)]
enum ProjectionVerb {
    /// List the read models of an app and their progress
    Ls {
        /// The app [default: the app of the nearest app.toml]
        app: Option<String>,
    },
    /// Rebuild a read model from the first event on
    ///
    /// A new instance fills an empty directory while the current instance keeps serving. Requests
    /// move to the new instance when it has caught up.
    Rebuild {
        /// The service, as SERVICE or APP/SERVICE
        service: String,
        /// Show the progress and wait until the rebuild is done
        #[arg(long)]
        wait: bool,
        /// Do not ask for confirmation when retention has removed events
        #[arg(long)]
        yes: bool,
    },
    /// Abort a running rebuild; the current instance keeps serving
    Abort {
        /// The service, as SERVICE or APP/SERVICE
        service: String,
    },
    /// Delete the directory that the last rebuild replaced; otherwise the next rebuild deletes it
    Prune {
        /// The service, as SERVICE or APP/SERVICE
        service: String,
    },
}

/// From one look at a rebuild to the next.
const LOOK: Duration = Duration::from_millis(100);
/// From one line about its progress to the next.
const SAY: Duration = Duration::from_secs(2);

pub fn run(session: &Session, args: &ProjectionArgs) -> Result<Exit> {
    of_apps(session, execute(session, args))
}

async fn execute(session: &Session, args: &ProjectionArgs) -> Result<Exit> {
    let client = launch::find(&session.data_dir, &session.terminal).await?;
    let (service, route, done): (_, Route<'_>, _) = match &args.verb {
        ProjectionVerb::Ls { app } => {
            return list(session, &client, args.output, app.as_deref()).await;
        }
        ProjectionVerb::Rebuild { service, .. } => {
            (service, AppClient::rebuild_projection, "is being rebuilt")
        }
        ProjectionVerb::Abort { service } => {
            (service, AppClient::abort_rebuild, "goes on as it is")
        }
        ProjectionVerb::Prune { service } => {
            (service, AppClient::prune_projection, "keeps only what it works on")
        }
    };
    let named = named::service(&client, service).await?;
    named::expect_service(&client, &named).await?;
    if let ProjectionVerb::Rebuild { yes, .. } = args.verb {
        confirm_missing_events(session, &client, &named, yes).await?;
    }
    let Named { app, service } = &named;
    let change = route(client.app(app), service).await?;
    match args.output {
        Output::Json => session.terminal.data(&json!(change).to_string())?,
        Output::Table => session.terminal.say(&format!("{app}/{service} {done}")),
    }
    match args.verb {
        ProjectionVerb::Rebuild { wait: true, .. } => until_rebuilt(session, &client, &named).await,
        _ => Ok(Exit::Done),
    }
}

/// Warns if a rebuild would lack events, and asks for confirmation on a terminal.
async fn confirm_missing_events(
    session: &Session,
    client: &AdminClient,
    named: &Named,
    yes: bool,
) -> Result<()> {
    let Named { app, service } = named;
    let all = client.app(app).list_projections().await?;
    let projection = all.iter().find(|one| one.service == *service);
    let Some(ProjectionStatus { removed_before: Some(oldest), directory, .. }) = projection else {
        return Ok(());
    };
    session.terminal.say(&format!(
        "warning: [events] has removed the events of {app} before position {oldest}, so the rebuilt {service} \
         will lack their rows. The current rows stay in {} until the next rebuild or prune",
        directory.display()
    ));
    let can_prompt = std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
    if yes || !can_prompt || is_sure("Rebuild from the remaining events?").await? {
        return Ok(());
    }
    Err(Failure::new(FailureKind::Failed, format!("{app}/{service} was not rebuilt")).into())
}

async fn list(
    session: &Session,
    client: &AdminClient,
    output: Output,
    app: Option<&str>,
) -> Result<Exit> {
    let app = named::app(client, app).await?;
    let all = client.app(&app).list_projections().await?;
    if output == Output::Json {
        session.terminal.data(&serde_json::to_string_pretty(&all)?)?;
        return Ok(Exit::Done);
    }
    if all.is_empty() {
        let text =
            "has no read model: that is a service with `data` to which a subscription delivers";
        session.terminal.say(&format!("{app} {text}"));
        return Ok(Exit::Done);
    }
    let mut table = Table::new(["SERVICE", "POSITION", "DIRECTORY", "BEFORE", "REBUILD"]);
    for one in &all {
        let before = one.previous.as_ref().map(|path| path.display().to_string());
        table.row([
            one.service.as_str().into(),
            one.position.to_string().into(),
            one.directory.display().to_string().into(),
            before.unwrap_or_default().into(),
            state(one).into(),
        ]);
    }
    let lines = table.lines(&session.terminal.for_data(), usize::MAX);
    session.terminal.data(&lines.join("\n"))?;
    Ok(Exit::Done)
}

fn state(projection: &ProjectionStatus) -> String {
    match (&projection.rebuild, &projection.given_up) {
        (Some(rebuild), _) => progress(rebuild),
        (None, Some(why)) => format!("given up: {why}"),
        (None, None) => String::new(),
    }
}

fn progress(rebuild: &RebuildStatus) -> String {
    let RebuildStatus { position, end, reason, .. } = rebuild;
    let reason = reason.as_ref().map(|reason| format!("; {reason}")).unwrap_or_default();
    format!("{position} of {end}{reason}")
}

/// Waits until no rebuild is under way, and says how far it is and how fast.
async fn until_rebuilt(session: &Session, client: &AdminClient, named: &Named) -> Result<Exit> {
    let Named { app, service } = named;
    let mut interrupts = Interrupts::new()?;
    let mut said = (Instant::now(), 0);
    loop {
        let all = client.app(app).list_projections().await?;
        let Some(one) = all.into_iter().find(|one| one.service == *service) else {
            let message = format!("{app}/{service} is no read model any more");
            return Err(Failure::new(FailureKind::Conflict, message).into());
        };
        let Some(rebuild) = &one.rebuild else {
            if let Some(why) = one.given_up {
                let message = format!("{app}/{service} goes on as it was: {why}");
                return Err(Failure::new(FailureKind::Failed, message).into());
            }
            let directory = one.directory.display();
            session.terminal.say(&format!("{app}/{service} works on {directory} now"));
            return Ok(Exit::Done);
        };
        let (since, before) = said;
        if since.elapsed() >= SAY {
            let each = rebuild.position.saturating_sub(before) * 1000;
            let rate = u128::from(each) / since.elapsed().as_millis().max(1);
            session.terminal.say(&match rebuild.reason {
                Some(_) if rate == 0 => progress(rebuild),
                _ => format!("{}, {rate}/s", progress(rebuild)),
            });
            said = (Instant::now(), rebuild.position);
        }
        tokio::select! {
            biased;
            () = interrupts.next() => {
                session.terminal.say("it goes on; `synod projection ls` shows how far it is");
                return Ok(Exit::Interrupted);
            }
            () = sleep(LOOK) => {}
        }
    }
}
