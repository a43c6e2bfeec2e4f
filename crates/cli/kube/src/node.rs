//! `synod kube node`, the entry point of the servers' and gateways' containers.

use std::env;
use std::net::SocketAddr;

use anyhow::{Context, Result};
use clap::Args;
use synod_cli_session::{CliSession, block_on};
use synod_daemon::{DaemonOptions, PodEnvironment};
use synod_enroll::pod::PodNode;
use synod_k8s::Installation;
use synod_k8s::names::{GATEWAY_HTTP_PORT, GATEWAY_HTTPS_PORT};

#[derive(Debug, Args)]
pub(crate) struct NodeArgs {
    /// The Pod's role
    #[arg(value_parser = ["server", "gateway"])]
    role: String,

    /// The settings for apps
    #[arg(long, default_value = "{}", value_name = "JSON")]
    installation: String,

    /// Run the daemon instead of supervising it
    #[arg(long)]
    daemon: bool,
}

pub(crate) fn run(CliSession { data_dir, .. }: &CliSession, args: &NodeArgs) -> Result<()> {
    let is_gateway = args.role == "gateway";
    let node = PodNode {
        name: variable("POD_NAME")?,
        ip: variable("POD_IP")?.parse().context("POD_IP")?,
        gateway_token: if is_gateway { Some(variable("POD_JOIN_TOKEN")?.parse()?) } else { None },
    };
    // The root of a volume is often world-writable, but the container has no other user. The
    // callers of `kube` log its errors themselves.
    synod_process::log_to_stderr(Some("info,synod_datadir::data_dir=error,kube_client=off"));
    if !args.daemon {
        return synod_daemon::pod::supervise(data_dir, is_gateway);
    }
    let installation = serde_json::from_str(&args.installation).context("--installation")?;
    let installation = Installation { namespace: variable("POD_NAMESPACE")?, ..installation };
    let listen = node.listen();
    let mut options = DaemonOptions::from_env()?;
    options.kubernetes = Some(PodEnvironment { installation, listen });
    if is_gateway {
        let [http, https] =
            [GATEWAY_HTTP_PORT, GATEWAY_HTTPS_PORT].map(|port| SocketAddr::new(listen, port));
        options.gateway_listen.get_or_insert(format!("http://{http},https://{https}"));
        options.gateway_port = Some(synod_k8s::names::GATEWAY_LOOPBACK_PORT);
    }
    block_on(node.enroll(data_dir))?;
    synod_daemon::run(data_dir, &options)
}

fn variable(name: &str) -> Result<String> {
    env::var(name)
        .with_context(|| format!("{name} is not set; this command runs only in Synod's Pods"))
}
