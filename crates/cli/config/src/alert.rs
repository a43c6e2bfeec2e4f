//! `synod alert`.

use anyhow::{Result, anyhow};
use clap::{Args, Subcommand};
use serde_json::{json, to_string_pretty};
use synod_alerts::{Alert, AlertId, AlertKind, AlertOptions, AlertState, Webhook};
use synod_cli_session::{CliSession, run_app_command};
use synod_operation::{Failure, FailureKind};
use synod_term::{Exit, OutputFormat, Table, format_time_ms};

/// List alerts and test their webhook.
///
/// `SYNOD_ALERT_WEBHOOK=URL synod daemon restart` turns alerts on.
#[derive(Debug, Args)]
pub struct AlertArgs {
    #[command(subcommand)]
    command: AlertCommand,
}

#[derive(Debug, Subcommand)]
enum AlertCommand {
    /// List the firing alerts
    Ls {
        /// The output format
        #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
        output: OutputFormat,
    },
    /// Send a test alert to the daemon's webhook, and resolve it
    Test,
}

pub fn run(session: &CliSession, args: &AlertArgs) -> Result<Exit> {
    run_app_command(session, async {
        let Some(settings) = AlertOptions::default().resolve(&session.data_dir)? else {
            let message = "alerts are off; run `SYNOD_ALERT_WEBHOOK=URL synod daemon restart`";
            return Err(Failure::new(FailureKind::NotFound, message).into());
        };
        match args.command {
            AlertCommand::Ls { output } => list(session, output).await?,
            AlertCommand::Test => test(session, &settings.webhook).await?,
        }
        Ok(Exit::Success)
    })
}

async fn list(CliSession { data_dir, terminal }: &CliSession, output: OutputFormat) -> Result<()> {
    let state = AlertState::load(data_dir)?;
    if !data_dir.client().is_up().await {
        terminal.info("warning: no daemon is running, so alerts neither start nor end");
    }
    if let Some(warning) = state.warning() {
        terminal.info(&warning);
    }
    if output == OutputFormat::Json {
        let item = |alert: &Alert| {
            json!({
                "labels": alert.id.labels(),
                "summary": alert.summary,
                "description": alert.description,
                "started_ms": alert.started_ms,
            })
        };
        let alerts: Vec<_> = state.firing.iter().map(item).collect();
        let list = json!({ "alerts": alerts, "unsent": state.unsent.len(), "error": state.error });
        return Ok(terminal.print(&to_string_pretty(&list)?)?);
    }
    if state.firing.is_empty() {
        terminal.info("no alert is firing");
        return Ok(());
    }
    let mut table = Table::new(["ALERT", "SINCE", "SUMMARY"]);
    for Alert { id, started_ms, summary, .. } in state.firing {
        table.add_row([id.kind.name().into(), format_time_ms(started_ms), summary].map(Into::into));
    }
    Ok(terminal.print(&table.render(&terminal.for_stdout(), terminal.stdout_width()).join("\n"))?)
}

async fn test(session: &CliSession, webhook: &Webhook) -> Result<()> {
    let id = AlertId { kind: AlertKind::Test, app: None, subject: None };
    let alert = Alert::new(id, "a test alert".into(), "Sent by `synod alert test`".into());
    let send = async |alert| webhook.send(&alert).await.map_err(|error| anyhow!(error.reason));
    send(alert.clone()).await?;
    // Alertmanager would not route an alert that has already ended. It resolves this one by itself.
    if !webhook.is_alertmanager() {
        send(alert.resolved(synod_sys::clock::now_ms())).await?;
    }
    session.terminal.info(&format!("{} accepted the test alert", webhook.authority()));
    Ok(())
}
