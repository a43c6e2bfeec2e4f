//! `synod mesh ca`.

use std::time::{Duration, Instant};

use anyhow::Result;
use clap::{Args, Subcommand};
use synod_cli_session::{CliSession, run_app_command};
use synod_client::AdminClient;
use synod_mesh_ca::{MeshCaError, MeshCaStatus, RotationRequest, RotationStep};
use synod_operation::{Failure, FailureKind};
use synod_term::{Exit, OutputFormat, Table, Terminal, format_time_ms, printable};
use tokio::time::{sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Covers two rounds of calls to all nodes, and the pause between two steps.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Show or replace the CA that signs the mesh's certificates.
#[derive(Debug, Args)]
pub struct CaArgs {
    #[command(subcommand)]
    command: CaCommand,
}

#[derive(Debug, Subcommand)]
enum CaCommand {
    /// Show the roots, the step of a rotation, and each node's certificates
    Status {
        /// Print only the trusted roots, as PEM
        #[arg(long, conflicts_with = "output")]
        bundle: bool,
        /// The output format
        #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
        output: OutputFormat,
    },
    /// Replace the root and every certificate, or continue a rotation that has stopped
    Rotate {
        /// The time that the nodes have to confirm each step
        #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_wait)]
        wait: Duration,
        /// Continue without the nodes that do not confirm in time; their calls fail until they
        /// reach a server
        #[arg(long)]
        force: bool,
    },
}

fn parse_wait(text: &str) -> Result<Duration, &'static str> {
    synod_text::parse_duration(text).ok_or("write a duration such as 30s or 5m")
}

pub fn run(session: &CliSession, args: &CaArgs) -> Result<Exit> {
    let CliSession { data_dir, terminal } = session;
    if !session.is_cluster()? {
        let message = "this machine belongs to no cluster, and the mesh needs certificates only \
            between nodes; pass --context to address a cluster";
        return Err(Failure::new(FailureKind::NotFound, message).into());
    }
    run_app_command(session, async {
        let client = synod_daemon::launch::ensure(data_dir, terminal).await?;
        session.refuse_on_kubernetes("the cluster's own mesh issues the certificates").await?;
        let status = request(&client, None).await?;
        match args.command {
            CaCommand::Status { output: OutputFormat::Json, .. } => {
                terminal.print(&serde_json::to_string_pretty(&status)?)?;
            }
            CaCommand::Status { bundle: false, .. } if status.roots.is_empty() => {
                terminal.info(&MeshCaError::NoCa.to_string());
            }
            _ if status.roots.is_empty() => {
                return Err(
                    Failure::new(FailureKind::NotFound, MeshCaError::NoCa.to_string()).into()
                );
            }
            CaCommand::Status { bundle: true, .. } => {
                let roots = status.roots.iter().map(|root| root.certificate.as_str());
                terminal.print(roots.collect::<String>().trim_end())?;
            }
            CaCommand::Status { .. } => terminal.print(&format_status(&status, terminal))?,
            CaCommand::Rotate { wait, force } => {
                rotate(&client, terminal, status, wait, force).await?;
            }
        }
        Ok(Exit::Success)
    })
}

async fn request(client: &AdminClient, rotation: Option<&RotationRequest>) -> Result<MeshCaStatus> {
    let exchange = async {
        let response = client.request(MeshCaStatus::request(rotation)).await?;
        let response = AdminClient::check_status(response).await?;
        Ok(MeshCaStatus::read(response.into_body()).await?)
    };
    let late = |_| Failure::new(FailureKind::Unreachable, "the server did not respond in time");
    timeout(RESPONSE_TIMEOUT, exchange).await.map_err(late)?
}

async fn rotate(
    client: &AdminClient,
    terminal: &Terminal,
    mut status: MeshCaStatus,
    wait: Duration,
    force: bool,
) -> Result<()> {
    let mut next = RotationRequest { revision: status.revision, skip: Vec::new() };
    while status.step == RotationStep::Idle && status.revision == next.revision {
        status = request(client, Some(&next)).await?;
    }
    while status.step != RotationStep::Idle {
        terminal.info(describe(status.step));
        let began = Instant::now();
        next.revision = status.revision;
        loop {
            // Only a check that starts after the deadline can show that a node is late.
            let is_last_check = began.elapsed() >= wait;
            status = request(client, Some(&next)).await?;
            if status.revision != next.revision {
                break;
            }
            if is_last_check {
                next.skip.extend(late_nodes(&status, &next.skip, force, terminal)?);
            }
            sleep(POLL_INTERVAL).await;
        }
    }
    terminal.info(&format!("the mesh's root is now {}", status.signer.unwrap_or_default()));
    Ok(())
}

/// Returns the nodes to continue without, or fails unless `force` is set.
fn late_nodes(
    status: &MeshCaStatus,
    skipped: &[String],
    force: bool,
    terminal: &Terminal,
) -> Result<Vec<String>, Failure> {
    let mut names = Vec::new();
    for (name, problem) in status.unconfirmed(skipped) {
        let problem = printable(problem, false);
        terminal.error(&format!("warning: node {name} has not confirmed: {problem}"));
        names.push(name.to_owned());
    }
    if force || names.is_empty() {
        return Ok(names);
    }
    let message = format!(
        "the rotation has stopped at a step that is safe to stay in; start or remove {}, and run \
         `synod mesh ca rotate` again, or pass --force",
        names.join(", ")
    );
    Err(Failure::new(FailureKind::TimedOut, message))
}

fn describe(step: RotationStep) -> &'static str {
    match step {
        RotationStep::Idle => "no rotation is in progress",
        RotationStep::Trust => "step 1 of 3: the nodes add the new root",
        RotationStep::Reissue => "step 2 of 3: the nodes replace their certificates",
        RotationStep::Retire => "step 3 of 3: the nodes drop the old root",
    }
}

fn format_status(status: &MeshCaStatus, terminal: &Terminal) -> String {
    let domain = status.trust_domain.as_deref().unwrap_or_default();
    let mut lines = vec![format!("trust domain {domain}"), describe(status.step).to_owned()];
    if status.step != RotationStep::Idle {
        lines[1] += "; `synod mesh ca rotate` continues a rotation that has stopped";
    }
    let mut roots = Table::new(["ROOT", "SIGNS", "EXPIRES"]);
    for root in &status.roots {
        let signs = if status.signer.as_ref() == Some(&root.id) { "yes" } else { "no" };
        roots.add_row(
            [root.id.clone(), signs.into(), format_time_ms(root.expires_ms)].map(Into::into),
        );
    }
    let mut leaves = Table::new(["NODE", "IDENTITY", "ROOT", "EXPIRES"]);
    for node in &status.nodes {
        if node.identities.is_empty() {
            leaves.add_row([node.name.as_str(), "-", "-", "-"].map(Into::into));
        }
        for held in &node.identities {
            let row = [&node.name, &held.identity, &held.root, &format_time_ms(held.expires_ms)];
            leaves.add_row(row.map(Into::into));
        }
    }
    let (styles, width) = (terminal.for_stdout(), terminal.stdout_width());
    let problems = status.unconfirmed(&[]);
    let problems =
        problems.map(|(name, problem)| format!("node {name}: {}", printable(problem, false)));
    for section in [roots.render(&styles, width), leaves.render(&styles, width), problems.collect()]
    {
        if !section.is_empty() {
            lines.push(String::new());
            lines.extend(section);
        }
    }
    lines.join("\n")
}
