//! The command `synod kube`.

mod install;
mod login;
mod node;
mod target;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::json;
use synod_cli_session::{CliSession, block_on};
use synod_kube::KubeError;
use synod_kube_install::Leftovers;
use synod_operation::{Failure, FailureKind};
use synod_term::{Exit, OutputFormat};

use crate::target::TargetArgs;

/// Install Synod in a namespace of Kubernetes.
#[derive(Debug, Args)]
pub struct KubeArgs {
    #[command(subcommand)]
    command: KubeCommand,

    #[command(flatten)]
    target: TargetArgs,
}

#[derive(Debug, Subcommand)]
enum KubeCommand {
    /// Install or upgrade the servers and gateways, and save a context
    ///
    /// An omitted option keeps its earlier value.
    Install(Box<install::InstallArgs>),
    /// Create an admin's token with your rights in Kubernetes, and save it as a context
    Login(login::LoginArgs),
    /// Remove the servers and gateways, and keep their volumes
    Uninstall,
    /// Run the daemon of a Pod
    #[command(hide = true)]
    Node(node::NodeArgs),
}

/// `context` is the global `--context`.
pub fn run(session: &CliSession, args: &KubeArgs, context: Option<&str>) -> Result<Exit> {
    let target = &args.target.with_context(context)?;
    let result = match &args.command {
        KubeCommand::Install(args) => block_on(install::run(session, target, args)),
        KubeCommand::Login(args) => block_on(login::run(session, target, args)),
        KubeCommand::Uninstall => block_on(uninstall(session, target)),
        KubeCommand::Node(args) => node::run(session, args),
    };
    result.map(|()| Exit::Success).map_err(classify)
}

/// Gives Kubernetes' errors their exit codes.
fn classify(error: anyhow::Error) -> anyhow::Error {
    let kind = match error.downcast_ref() {
        Some(KubeError::Config(_) | KubeError::Status { code: 400 | 422, .. }) => {
            FailureKind::Usage
        }
        Some(KubeError::Status { code: 401 | 403, .. }) => FailureKind::Denied,
        Some(KubeError::Transport(_)) => FailureKind::Unreachable,
        _ => return error,
    };
    Failure::new(kind, format!("{error:#}")).into()
}

async fn uninstall(CliSession { terminal, .. }: &CliSession, target: &TargetArgs) -> Result<()> {
    let (kube, location) = target.connect().await?;
    let Leftovers { claims, apps } = synod_kube_install::uninstall(&kube).await?;
    if target.output == OutputFormat::Json {
        let report = json!({"namespace": location.namespace, "claims": claims, "apps": apps});
        terminal.print(&format!("{report:#}"))?;
        return Ok(());
    }
    terminal.info(&format!(
        "removed Synod from {location}; `synod kube install` continues with its data"
    ));
    for claim in claims {
        terminal.info(&format!("kept the volume claim {claim}"));
    }
    for app in apps {
        terminal.info(&format!("the Pods of {app} keep running, without routes and events"));
    }
    Ok(())
}
