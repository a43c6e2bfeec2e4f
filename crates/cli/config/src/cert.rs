//! `synod cert`.

use std::time::Duration;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use serde_json::to_string_pretty;
use synod_api::CertificateList;
use synod_certificates::{CertificateState, CertificateStatus};
use synod_cli_session::{CliSession, run_app_command};
use synod_client::AdminClient;
use synod_daemon::launch;
use synod_diagnose::stalled::{certificates, summary};
use synod_term::{Exit, OutputFormat, Table, Terminal, format_time_ms};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(300);

/// List and renew the certificates of routes with `tls`.
///
/// The daemon renews a certificate by itself when a third of its lifetime is left.
#[derive(Debug, Args)]
pub struct CertArgs {
    #[command(subcommand)]
    command: CertCommand,

    /// The output format
    #[arg(long, short, global = true, value_enum, default_value_t, value_name = "FORMAT")]
    output: OutputFormat,
}

#[derive(Debug, Subcommand)]
enum CertCommand {
    /// List the certificates of all running apps, with their expiry and last error
    Ls,
    /// Order a certificate now, even during a backoff, and wait for the result
    Renew {
        /// The route's host
        host: String,
    },
    /// Print the certificate of the development CA, which signs for `tls = "local"`
    Ca,
}

pub fn run(session: &CliSession, args: &CertArgs) -> Result<Exit> {
    run_app_command(session, async {
        let had_daemon = session.data_dir.client().is_up().await;
        let client = launch::ensure(&session.data_dir, &session.terminal).await?;
        let exit = execute(&client, &session.terminal, args).await;
        if !had_daemon {
            launch::shutdown_if_idle(&client, &session.data_dir).await?;
        }
        exit
    })
}

async fn execute(client: &AdminClient, terminal: &Terminal, args: &CertArgs) -> Result<Exit> {
    let is_json = args.output == OutputFormat::Json;
    match &args.command {
        CertCommand::Ca => {
            let ca = client.ensure_development_ca().await?;
            terminal.print(if is_json { to_string_pretty(&ca)? } else { ca.pem }.trim_end())?;
        }
        CertCommand::Ls => print(terminal, &client.list_certificates(None).await?, is_json)?,
        CertCommand::Renew { host } => {
            let list = renew(client, &host.to_ascii_lowercase()).await?;
            print(terminal, &list, is_json)?;
            if list.certificates.iter().any(|status| status.state != CertificateState::Valid) {
                return Ok(Exit::Failed);
            }
        }
    }
    Ok(Exit::Success)
}

/// Returns the host's certificate once its order has ended.
async fn renew(client: &AdminClient, host: &str) -> Result<CertificateList> {
    let mut list = client.renew_certificate(host).await?;
    let started = std::time::Instant::now();
    while started.elapsed() < RENEWAL_TIMEOUT {
        list.certificates.retain(|status| status.host == host);
        match list.certificates.first().map(|status| status.state) {
            None => bail!("the route of {host} was removed during the order"),
            Some(CertificateState::Pending) => tokio::time::sleep(POLL_INTERVAL).await,
            Some(_) => return Ok(list),
        }
        list = client.list_certificates(None).await?;
    }
    bail!("the order for {host} is still in progress; `synod cert ls` will show its result")
}

fn print(terminal: &Terminal, list: &CertificateList, is_json: bool) -> Result<()> {
    if is_json {
        return Ok(terminal.print(&to_string_pretty(list)?)?);
    }
    match list.certificates.as_slice() {
        [] => terminal.info("no running app has a route with `tls`"),
        certificates => terminal.print(&format_table(certificates, &terminal.for_stdout()))?,
    }
    let problems =
        list.certificates.iter().filter(|status| status.state != CertificateState::Pending);
    problems.filter_map(certificates::cause).for_each(|cause| terminal.info(&summary(&cause)));
    Ok(())
}

fn format_table(certificates: &[CertificateStatus], terminal: &Terminal) -> String {
    let mut table = Table::new(["HOST", "APP", "SOURCE", "STATE", "EXPIRES", "NEXT ORDER"]);
    let time = |at_ms: Option<u64>| at_ms.map_or_else(|| "-".to_owned(), format_time_ms);
    for status in certificates {
        let row = [
            status.host.clone(),
            status.app.clone(),
            status.source.as_str().to_owned(),
            status.state.as_str().to_owned(),
            time(status.expires_ms),
            time(status.next_order_ms),
        ];
        table.add_row(row.map(Into::into));
    }
    table.render(terminal, terminal.stdout_width()).join("\n")
}
