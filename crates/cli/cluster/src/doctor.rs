//! `synod doctor`: checks the health of a cluster or a data directory.
//!
//! For a cluster, one running member queries the others. The directory of a stopped member is read
//! as at startup, without modifying it.

use std::env;
use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::Args;
use synod_cli_session::{CliSession, block_on};
use synod_datadir::DataDir;
use synod_diagnose::doctor::{
    CheckState, DoctorFinding, certificates, cluster, containers, disk, gateway, kubernetes, nodes,
    pbft, secrets,
};
use synod_enroll::ServerMember;
use synod_term::{Exit, OutputFormat, Table, TableCell, Tone};

use crate::endpoint::EndpointArgs;

/// Check the health of a cluster or a data directory.
///
/// Without DIR, checks the cluster's quorum, versions, clocks, states, hosts, addresses, disks,
/// certificates and authority. The member that you name queries the others. With DIR, checks that
/// directory and its disk. With --roster, checks a PBFT store, and whether its members share a
/// host, an operator or a key. On a server of several machines, also checks each node and the
/// ports between them. Exits with 1 if a check is `bad`.
#[derive(Debug, Args)]
pub struct DoctorArgs {
    /// Check this data directory instead of the cluster; its member may be down
    #[arg(value_name = "DIR")]
    directory: Option<PathBuf>,

    /// Check the PBFT store with this roster; needs no key [default: $SYNOD_ROSTER, unless an endpoint
    /// is named]
    #[arg(long, value_name = "FILE", conflicts_with = "directory")]
    roster: Option<PathBuf>,

    /// Check only whether this machine and user can run containers; needs no daemon
    #[arg(long, conflicts_with_all = ["directory", "roster"])]
    containers: bool,

    #[command(flatten)]
    endpoint: EndpointArgs,

    /// The output format
    #[arg(long, value_enum, default_value_t)]
    output: OutputFormat,
}

pub fn run(session: &CliSession, args: &DoctorArgs) -> Result<Exit> {
    block_on(execute(session, args))
}

/// Checks the store in a data directory. A server keeps it in a subdirectory.
fn check_store(directory: &Path) -> Result<Vec<DoctorFinding>> {
    let member = ServerMember::find(&DataDir::resolve(Some(directory.to_owned()))?)?;
    let Some(member) = member else { return disk::check(directory) };
    let mut findings = disk::check(member.data_dir().path())?;
    findings.iter_mut().for_each(nodes::adapt_remedy);
    Ok(findings)
}

async fn execute(session: &CliSession, args: &DoctorArgs) -> Result<Exit> {
    let default_roster =
        env::var_os("SYNOD_ROSTER").filter(|path| !path.is_empty() && !args.endpoint.is_explicit());
    let findings =
        match (&args.directory, args.roster.clone().or(default_roster.map(PathBuf::from))) {
            _ if args.containers => containers::check(CheckState::Bad),
            (Some(directory), _) => check_store(directory)?
                .into_iter()
                .chain(secrets::check_key_file(directory))
                .collect(),
            (None, Some(roster)) => pbft::check(&roster).await?,
            (None, None) if !args.endpoint.is_explicit() && session.data_dir.pbft().is_dir() => {
                return Err(cluster::pbft_error().into());
            }
            (None, None) => {
                let client_at = |url: &str| args.endpoint.client_at(url, session);
                let client = args.endpoint.client(session)?;
                let member = args.endpoint.member_client(session)?;
                let mut findings = cluster::check(&member, &client_at).await?;
                if !args.endpoint.is_explicit() {
                    if session.data_dir.has_cluster_view() {
                        findings.iter_mut().for_each(nodes::adapt_remedy);
                        findings.extend(nodes::check(&client).await);
                        kubernetes::extend(&client, &mut findings).await;
                    }
                    findings.extend(secrets::check_key_file(session.data_dir.path()));
                    findings.extend(containers::check_if_used(session.data_dir.path()));
                }
                let (secrets, certificates, gateway) = tokio::join!(
                    secrets::check(&client),
                    certificates::check(&client),
                    gateway::check(&client)
                );
                findings.extend(secrets.into_iter().chain(certificates).chain(gateway));
                findings
            }
        };
    if args.output == OutputFormat::Json {
        session.terminal.print(&serde_json::to_string_pretty(&findings)?)?;
    } else {
        let mut table = Table::new(["CHECK", "STATE", "DETAIL"]);
        for DoctorFinding { check, state, detail } in &findings {
            let state = match state {
                CheckState::Good => TableCell::styled("good", Tone::Success),
                CheckState::Warning => TableCell::styled("warning", Tone::Warning),
                CheckState::Bad => TableCell::styled("bad", Tone::Error),
            };
            table.add_row([(*check).into(), state, detail.as_str().into()]);
        }
        let lines = table.render(&session.terminal.for_stdout(), usize::MAX);
        session.terminal.print(&lines.join("\n"))?;
    }
    let is_bad = findings.iter().any(|finding| finding.state == CheckState::Bad);
    Ok(if is_bad { Exit::Failed } else { Exit::Success })
}
