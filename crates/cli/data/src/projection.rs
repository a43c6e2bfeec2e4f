//! `synod projection`: lists and rebuilds read models.

use std::io::IsTerminal;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::json;
use synod_api::ProjectionChange;
use synod_cli_session::resolve::{self, QualifiedService};
use synod_cli_session::{CliSession, run_app_command};
use synod_client::{AdminClient, AppClient, ResponseFuture};
use synod_daemon::launch;
use synod_events::{ProjectionStatus, RebuildStatus};
use synod_operation::{Failure, FailureKind, Interrupts};
use synod_term::{Exit, OutputFormat, Table, confirm};
use tokio::time::{Instant, sleep};

/// A request that changes a service's read model.
type ProjectionRoute<'a> = fn(AppClient<'a>, &str) -> ResponseFuture<'a, ProjectionChange>;

/// List read models, and rebuild them while they serve.
///
/// A read model is a service that has a `data` directory and receives events from a subscription.
#[derive(Debug, Args)]
pub struct ProjectionArgs {
    /// The output format
    #[arg(long, value_enum, default_value_t, global = true)]
    output: OutputFormat,

    #[command(subcommand)]
    command: ProjectionCommand,
}

#[derive(Debug, Subcommand)]
enum ProjectionCommand {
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
        /// Skip the confirmation prompt when retention has removed events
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

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

pub fn run(session: &CliSession, args: &ProjectionArgs) -> Result<Exit> {
    run_app_command(session, execute(session, args))
}

async fn execute(session: &CliSession, args: &ProjectionArgs) -> Result<Exit> {
    let client = launch::find(&session.data_dir, &session.terminal).await?;
    let (service, route, summary): (_, ProjectionRoute<'_>, _) = match &args.command {
        ProjectionCommand::Ls { app } => {
            return list(session, &client, args.output, app.as_deref()).await;
        }
        ProjectionCommand::Rebuild { service, .. } => {
            (service, AppClient::rebuild_projection, "is being rebuilt")
        }
        ProjectionCommand::Abort { service } => {
            (service, AppClient::abort_rebuild, "keeps serving from its current directory")
        }
        ProjectionCommand::Prune { service } => {
            (service, AppClient::prune_projection, "now keeps only its current directory")
        }
    };
    let target = resolve::service(&client, service).await?;
    resolve::ensure_service_exists(&client, &target).await?;
    if let ProjectionCommand::Rebuild { yes, .. } = args.command {
        confirm_missing_events(session, &client, &target, yes).await?;
    }
    let QualifiedService { app, service } = &target;
    let change = route(client.app(app), service).await?;
    match args.output {
        OutputFormat::Json => session.terminal.print(&json!(change).to_string())?,
        OutputFormat::Table => session.terminal.info(&format!("{app}/{service} {summary}")),
    }
    match args.command {
        ProjectionCommand::Rebuild { wait: true, .. } => {
            wait_for_rebuild(session, &client, &target).await
        }
        _ => Ok(Exit::Success),
    }
}

/// Warns if a rebuild would lack events, and prompts for confirmation on a terminal.
async fn confirm_missing_events(
    session: &CliSession,
    client: &AdminClient,
    target: &QualifiedService,
    yes: bool,
) -> Result<()> {
    let QualifiedService { app, service } = target;
    let projections = client.app(app).list_projections().await?;
    let projection = projections.iter().find(|model| model.service == *service);
    let Some(ProjectionStatus { removed_before: Some(oldest), directory, .. }) = projection else {
        return Ok(());
    };
    session.terminal.info(&format!(
        "warning: [events] has removed the events of {app} before position {oldest}, so the rebuilt {service} \
         will lack their rows. The current rows stay in {} until the next rebuild or prune",
        directory.display()
    ));
    let can_prompt = std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
    if yes || !can_prompt || confirm("Rebuild from the remaining events?").await? {
        return Ok(());
    }
    Err(Failure::new(FailureKind::Failed, format!("{app}/{service} was not rebuilt")).into())
}

async fn list(
    session: &CliSession,
    client: &AdminClient,
    output: OutputFormat,
    app: Option<&str>,
) -> Result<Exit> {
    let app = resolve::app(client, app).await?;
    let projections = client.app(&app).list_projections().await?;
    if output == OutputFormat::Json {
        session.terminal.print(&serde_json::to_string_pretty(&projections)?)?;
        return Ok(Exit::Success);
    }
    if projections.is_empty() {
        let text =
            "has no read model (a service that has `data` and receives a subscription's events)";
        session.terminal.info(&format!("{app} {text}"));
        return Ok(Exit::Success);
    }
    let mut table = Table::new(["SERVICE", "POSITION", "DIRECTORY", "PREVIOUS", "REBUILD"]);
    for model in &projections {
        let previous = model.previous.as_ref().map(|path| path.display().to_string());
        table.add_row([
            model.service.as_str().into(),
            model.position.to_string().into(),
            model.directory.display().to_string().into(),
            previous.unwrap_or_default().into(),
            rebuild_status(model).into(),
        ]);
    }
    let lines = table.render(&session.terminal.for_stdout(), usize::MAX);
    session.terminal.print(&lines.join("\n"))?;
    Ok(Exit::Success)
}

fn rebuild_status(projection: &ProjectionStatus) -> String {
    match (&projection.rebuild, &projection.given_up) {
        (Some(rebuild), _) => format_progress(rebuild),
        (None, Some(reason)) => format!("given up: {reason}"),
        (None, None) => String::new(),
    }
}

fn format_progress(rebuild: &RebuildStatus) -> String {
    let RebuildStatus { position, end, reason, .. } = rebuild;
    let reason = reason.as_ref().map(|reason| format!("; {reason}")).unwrap_or_default();
    format!("{position} of {end}{reason}")
}

/// Waits for the rebuild to finish, printing its progress and rate.
async fn wait_for_rebuild(
    session: &CliSession,
    client: &AdminClient,
    target: &QualifiedService,
) -> Result<Exit> {
    let QualifiedService { app, service } = target;
    let mut interrupts = Interrupts::new()?;
    let mut last_report = (Instant::now(), 0);
    loop {
        let projections = client.app(app).list_projections().await?;
        let Some(model) = projections.into_iter().find(|model| model.service == *service) else {
            let message = format!("{app}/{service} is no longer a read model");
            return Err(Failure::new(FailureKind::Conflict, message).into());
        };
        let Some(rebuild) = &model.rebuild else {
            if let Some(reason) = model.given_up {
                let message = format!("{app}/{service} was not rebuilt: {reason}");
                return Err(Failure::new(FailureKind::Failed, message).into());
            }
            let directory = model.directory.display();
            session.terminal.info(&format!("{app}/{service} now serves from {directory}"));
            return Ok(Exit::Success);
        };
        let (since, previous) = last_report;
        if since.elapsed() >= PROGRESS_INTERVAL {
            let scaled_delta = rebuild.position.saturating_sub(previous) * 1000;
            let rate = u128::from(scaled_delta) / since.elapsed().as_millis().max(1);
            session.terminal.info(&match rebuild.reason {
                Some(_) if rate == 0 => format_progress(rebuild),
                _ => format!("{}, {rate}/s", format_progress(rebuild)),
            });
            last_report = (Instant::now(), rebuild.position);
        }
        tokio::select! {
            biased;
            () = interrupts.next() => {
                session.terminal.info("the rebuild continues; `synod projection ls` shows its progress");
                return Ok(Exit::Interrupted);
            }
            () = sleep(POLL_INTERVAL) => {}
        }
    }
}
