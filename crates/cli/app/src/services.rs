//! `synod services`.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use clap::Args;
use serde::Deserialize;
use serde_json::json;
use synod_agent::{offline, variable_name};
use synod_api::{RegistrationList, ServiceParams};
use synod_cli_session::{CliSession, resolve, run_app_command};
use synod_correlate::printable;
use synod_daemon::launch::{self, SHORT_DAEMON_TIMEOUT};
use synod_operation::{Failure, FailureKind};
use synod_registry::Registration;
use synod_term::{Exit, OutputFormat, Table};

use crate::view::format_urls;

/// List services and their addresses.
///
/// REACHED AT is the address for clients. It stays the same when instances are replaced.
#[derive(Debug, Args)]
pub struct ServicesArgs {
    /// Show only this app
    #[arg(long, value_name = "APP")]
    app: Option<String>,

    /// The output format
    #[arg(long, value_enum, default_value_t)]
    output: OutputFormat,
}

pub fn run(session: &CliSession, args: &ServicesArgs) -> Result<Exit> {
    run_app_command(session, execute(session, args))
}

async fn execute(session: &CliSession, args: &ServicesArgs) -> Result<Exit> {
    let client = session.data_dir.client();
    let CliSession { data_dir, terminal } = session;
    // Instances that run without a daemon cannot be listed here; only `synod ps` shows them.
    if !launch::is_running(&client, data_dir, terminal, SHORT_DAEMON_TIMEOUT).await?
        && !offline::is_any_running(session.data_dir.path())?
    {
        let message = "no app is running; `synod up` starts one";
        if args.app.is_some() {
            return Err(Failure::new(FailureKind::NotFound, message).into());
        }
        match args.output {
            OutputFormat::Json => session.terminal.print(r#"{ "services": [] }"#)?,
            OutputFormat::Table => session.terminal.info(message),
        }
        return Ok(Exit::Success);
    }
    let app = match &args.app {
        Some(arg) => Some(resolve::app(&client, Some(arg)).await?),
        None => None,
    };
    let mut value = client.list_services_json(&ServiceParams { app, ..Default::default() }).await?;
    let listing =
        RegistrationList::deserialize(&value).context("failed to parse the service list")?;
    let mut addresses = BTreeMap::new();
    let users = listing.external.iter().flat_map(|row| &row.used_by);
    let users = users.filter_map(|name| Some(name.split_once('/')?.0));
    for app in listing.services.iter().map(|row| &*row.app).chain(users) {
        if !addresses.contains_key(app) {
            addresses.insert(app.to_owned(), client.addresses(app).await);
        }
    }
    let addresses_of = |row: &Registration| addresses[&row.app].get(&row.service);
    if args.output == OutputFormat::Json {
        let rows = value["services"].as_array_mut().into_iter().flatten();
        for (row, listed) in rows.zip(&listing.services) {
            row["reached_at"] = json!(addresses_of(listed).cloned().unwrap_or_default());
        }
        session.terminal.print(&serde_json::to_string_pretty(&value)?)?;
        return Ok(Exit::Success);
    }
    let mut environments = BTreeMap::new();
    for row in &listing.services {
        if !environments.contains_key(&row.app) {
            // Ignore errors, because the app may just have been removed.
            environments.insert(
                &row.app,
                client.app(&row.app).show_environment().await.unwrap_or_default(),
            );
        }
    }
    let mut table = Table::new(["SERVICE", "INSTANCE", "HEALTH", "ADDRESS", "NODE", "REACHED AT"]);
    for row in &listing.services {
        let default_url =
            environments[&row.app].get(&format!("{}_URL", variable_name(&row.service)));
        let url = addresses_of(row).map(format_urls).or(default_url.cloned());
        let addresses: Vec<String> =
            row.ports.values().map(|port| format!("{}:{}", row.address, port.number)).collect();
        table.add_row([
            format!("{}/{}", row.app, row.service).into(),
            row.instance.as_str().into(),
            json!(row.health).as_str().unwrap_or_default().into(),
            addresses.join(" ").into(),
            row.node.as_str().into(),
            url.unwrap_or_default().into(),
        ]);
    }
    for row in &listing.external {
        let users = row.used_by.iter().filter_map(|name| name.split_once('/'));
        let urls = users.filter_map(|(app, service)| addresses[app].get(service).map(format_urls));
        let (name, urls) = (format!("consul:{}", row.service), Vec::from_iter(urls).join(" "));
        let cells = [&name, &row.instance, &row.health, &row.address, &row.node, &urls];
        table.add_row(cells.map(|text| printable(text, false).to_string().into()));
    }
    let lines = table.render(&session.terminal.for_stdout(), usize::MAX);
    session.terminal.print(&lines.join("\n"))?;
    Ok(Exit::Success)
}
