//! `synod ps`.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use synod_agent::offline::{self, RunningInstance};
use synod_agent::variable_name;
use synod_alerts::AlertState;
use synod_cli_session::manifest_file::{self, LocalManifest};
use synod_cli_session::{CliSession, resolve, run_app_command};
use synod_client::AdminClient;
use synod_daemon::launch::{self, SHORT_DAEMON_TIMEOUT};
use synod_diagnose::mesh;
use synod_diagnose::stalled::{causes, disk, summaries, summary};
use synod_operation::{Failure, FailureKind, kind_of};
use synod_placement::{JobSummary, ServiceState};
use synod_spec::Kind;
use synod_term::{Exit, OutputFormat};

use crate::cause_json::{CauseJson, cause_to_json};
use crate::view::{PsView, format_links, instance_table, instance_table_with_nodes};

/// List instances and their states.
///
/// Each row shows an instance's state, age, restarts, process id and ports, then its address or the
/// reason why it is not ready. RESTARTS counts only restarts after an instance exited by itself.
/// Images, published ports and limits that are not enforced are listed below the table.
#[derive(Debug, Args)]
pub struct PsArgs {
    /// Show only these apps or services [default: all]
    #[arg(value_name = "APP|SERVICE")]
    only: Vec<String>,

    /// The output format
    #[arg(long, value_enum, default_value_t)]
    output: OutputFormat,
}

/// The output of `--output json`.
#[derive(Serialize)]
struct PsJson<'a> {
    #[serde(flatten)]
    view: &'a PsView,
    findings: Vec<CauseJson<'a>>,
}

pub fn run(session: &CliSession, args: &PsArgs) -> Result<Exit> {
    run_app_command(session, execute(session, args))
}

async fn execute(session: &CliSession, args: &PsArgs) -> Result<Exit> {
    let client = session.data_dir.client();
    let CliSession { data_dir, terminal } = session;
    if let Some(warning) = AlertState::load(data_dir).ok().and_then(|state| state.warning()) {
        terminal.info(&warning);
    }
    let full_disk = disk::full(data_dir);
    if let Some(cause) = &full_disk {
        terminal.info(&format!("warning: {}", summary(cause)));
    }
    let is_running = launch::is_running(&client, data_dir, terminal, SHORT_DAEMON_TIMEOUT).await;
    let view = if matches!(is_running, Ok(true)) {
        let mut view = view_from_daemon(&client, &args.only).await?;
        add_addresses(&client, &mut view).await;
        view
    } else {
        view_from_disk(session, &args.only)?
    };
    if args.output == OutputFormat::Json {
        let mut findings: Vec<_> = full_disk.into_iter().collect();
        for app in &view.apps {
            findings.extend(causes(&client, &app.app, None).await);
        }
        let report = PsJson { view: &view, findings: findings.iter().map(cause_to_json).collect() };
        terminal.print(&serde_json::to_string_pretty(&report)?)?;
        return is_running.map(|_| Exit::Success);
    }
    if view.services.is_empty() && view.instances.is_empty() {
        is_running?;
        terminal.info("nothing is running; `synod up FILE` starts an app");
        return Ok(Exit::Success);
    }
    let stdout = terminal.for_stdout();
    let mut lines = Vec::new();
    if !view.instances.is_empty() {
        let render =
            if data_dir.has_cluster_view() { instance_table_with_nodes } else { instance_table };
        lines = render(&view.instances, &stdout, stdout.stdout_width());
    }
    for service in view.services.iter().filter(|service| service.state == ServiceState::Stopped) {
        lines.push(format!("{}/{} is stopped; `synod up` starts it", service.app, service.service));
    }
    let is_failed =
        |job: &&JobSummary| job.kind == Kind::Service && job.state == ServiceState::Failed;
    for JobSummary { app, service, .. } in view.services.iter().filter(is_failed) {
        lines.push(format!(
            "{app}/{service} is failing and has no running instance: `synod why {app}/{service}` \
             shows the cause; fix it or revert the last change, then run `synod up`"
        ));
    }
    if !view.service_lines.is_empty() {
        lines.push(String::new());
        lines.extend(view.service_lines.values().flatten().cloned());
    }
    for app in view.apps.iter().filter(|app| !app.urls.is_empty()) {
        lines.extend([String::new(), app.app.clone()]);
        lines.extend(format_links(app, &stdout));
    }
    terminal.print(&lines.join("\n"))?;
    if data_dir.is_remote() && view.instances.iter().any(|row| row.url.is_some()) {
        terminal.info(&view.remote_url_hint);
    }
    for rejected in &view.rejected {
        terminal.info(&rejected.warning());
    }
    for app in &view.apps {
        mesh::summary(&client, &app.app).await.iter().for_each(|line| terminal.info(line));
        summaries(&client, &app.app).await.iter().for_each(|line| terminal.info(line));
    }
    // An unresponsive daemon is an error, because only the daemon knows about waiting and exited
    // instances.
    if !is_running? {
        let mut apps: Vec<&str> = view.instances.iter().map(|row| row.app.as_str()).collect();
        apps.dedup();
        terminal.info(&format!(
            "no daemon is running, but there are instances of {}: `synod daemon start` adopts \
             them, `synod down` stops them",
            apps.join(", ")
        ));
    }
    Ok(Exit::Success)
}

/// Adds each service's stable loopback address. It is the only address of a service without a
/// gateway host name, such as a database.
async fn add_addresses(client: &AdminClient, view: &mut PsView) {
    for app in &view.apps {
        let rows = view.instances.iter_mut().filter(|row| row.app == app.app);
        let mut rows = rows.filter(|row| !row.ports.is_empty()).peekable();
        if rows.peek().is_none() {
            continue;
        }
        let addresses = client.addresses(&app.app).await;
        // Ignore errors, because the app may just have been removed.
        let environment = client.app(&app.app).show_environment().await.unwrap_or_default();
        for row in rows {
            if row.url.is_none() {
                row.url = environment.get(&format!("{}_URL", variable_name(&row.service))).cloned();
            }
            row.addresses = addresses.get(&row.service).cloned().unwrap_or_default();
        }
    }
}

/// An app, or one of its services.
pub(crate) type AppOrService = (String, Option<String>);

async fn view_from_daemon(client: &AdminClient, only: &[String]) -> Result<PsView> {
    let health = client.show_health().await?;
    if only.is_empty() {
        return Ok(PsView::new(health, &client.apps(None).await?));
    }
    let mut selected: Vec<AppOrService> = Vec::new();
    for arg in only {
        selected.push(resolve_target(client, arg).await?);
    }
    let names: BTreeSet<&str> = selected.iter().map(|(app, _)| app.as_str()).collect();
    let mut apps = Vec::new();
    for name in names {
        apps.extend(client.apps(Some(name)).await?);
    }
    let mut view = PsView::new(health, &apps);
    view.retain(|app, service| {
        selected.iter().any(|(selected_app, filter)| {
            selected_app == app && filter.as_ref().is_none_or(|filter| filter == service)
        })
    });
    Ok(view)
}

/// Resolves `arg` as an app, or else as a service.
pub(crate) async fn resolve_target(client: &AdminClient, arg: &str) -> Result<AppOrService> {
    match resolve::app(client, Some(arg)).await {
        Ok(app) => Ok((app, None)),
        // A manifest's path is never a service, even if its app is not running.
        Err(error)
            if kind_of(&error) == FailureKind::NotFound
                && LocalManifest::from_path(Path::new(arg)).is_none() =>
        {
            let apps = client.list_apps().await?;
            let (_, name) = arg.split_once('/').unwrap_or(("", arg));
            let is_known =
                apps.iter().any(|app| app.services.iter().any(|service| service.service == name));
            if !is_known {
                return Err(not_found_error(arg, apps.iter().map(|app| app.app.as_str())));
            }
            let found = resolve::service(client, arg).await?;
            resolve::ensure_service_exists(client, &found).await?;
            Ok((found.app, Some(found.service)))
        }
        Err(error) => Err(error),
    }
}

/// Builds the view from the instances' files, since instances keep running without a daemon.
fn view_from_disk(session: &CliSession, only: &[String]) -> Result<PsView> {
    let mut running = offline::running(session.data_dir.path())?;
    if only.is_empty() {
        return Ok(PsView::offline(&running));
    }
    let apps: BTreeSet<String> = running.iter().map(|instance| instance.app.clone()).collect();
    let is_selected = |arg: &str, instance: &RunningInstance| {
        let app = manifest_file::app_name(arg).unwrap_or_else(|| arg.to_owned());
        if apps.contains(&app) {
            return instance.app == app;
        }
        instance.service == arg || format!("{}/{}", instance.app, instance.service) == arg
    };
    for arg in only {
        if !running.iter().any(|instance| is_selected(arg, instance)) {
            return Err(not_found_error(arg, apps.iter().map(String::as_str)));
        }
    }
    running.retain(|instance| only.iter().any(|arg| is_selected(arg, instance)));
    Ok(PsView::offline(&running))
}

fn not_found_error<'a>(arg: &str, apps: impl Iterator<Item = &'a str>) -> anyhow::Error {
    let apps: Vec<&str> = apps.collect();
    let hint = match apps.as_slice() {
        [] => "no app is running".to_owned(),
        apps => format!("running apps: {}", apps.join(", ")),
    };
    Failure::new(FailureKind::NotFound, format!("app or service {arg} not found; {hint}")).into()
}
