//! `synod cluster init` and `synod join`. Both can be repeated after an interruption.

use std::time::Duration;

use anyhow::Result;
use serde_json::json;
use synod_admission::NodeToken;
use synod_cli_session::CliSession;
use synod_daemon::launch::{self, DAEMON_TIMEOUT};
use synod_datadir::credentials::credentials_file;
use synod_datadir::{DataDir, StoreChoice};
use synod_enroll::{ServerMember, init, join, reload, wait_until_live};
use synod_nodes::NodeRole;
use synod_operation::{Failure, FailureKind};
use synod_peers::{NodeIdentity, NodeSettings};
use synod_sys::lock::LockFile;
use synod_sys::process::Process;
use tokio::time::{sleep, timeout};

use super::node_args::{NodeArgs, check_ports};
use super::{JoinArgs, SetupReport};

const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) async fn init(
    session: &CliSession,
    host: &str,
    args: &NodeArgs,
    adopt_data: bool,
) -> Result<SetupReport> {
    let data_dir = &session.data_dir;
    let settings = args.settings(host, NodeRole::Server)?;
    let _lock = lock(data_dir)?;
    let is_new = match NodeSettings::load(data_dir.path())? {
        Some(old) if old.name == settings.name && old.address == settings.address => false,
        Some(old) => return Err(already_node(&old).into()),
        None => {
            check_store(data_dir)?;
            check_ports(&settings)?;
            init::request(data_dir, &settings, adopt_data)?;
            true
        }
    };
    let was_running = data_dir.client().is_up().await;
    let result = start_node(session, &settings, is_new).await;
    if result.is_err() && init::withdraw(data_dir)? && was_running {
        launch::ensure_now(data_dir, &session.terminal).await?;
    }
    result.map(|()| report(&settings, "; `synod cluster token` invites another machine"))
}

pub(super) async fn join(session: &CliSession, args: &JoinArgs) -> Result<SetupReport> {
    let data_dir = &session.data_dir;
    let token = read_token(&args.token)?;
    let _lock = lock(data_dir)?;
    if let Some(NodeIdentity { settings, credentials, .. }) = NodeIdentity::load(data_dir.path())? {
        let is_repeated = credentials.ca_digest() == token.ca_digest
            && settings.role == token.role
            && args.node.name.as_ref().is_none_or(|name| *name == settings.name);
        if !is_repeated {
            return Err(already_node(&settings).into());
        }
        if synod_daemon::is_node_listed(data_dir).await == Some(false) {
            let message = "this node was removed; run `synod cluster leave`, and then join again";
            return Err(Failure::new(FailureKind::Conflict, message).into());
        }
        start_node(session, &settings, false).await?;
        return Ok(report(&settings, ""));
    }
    check_store(data_dir)?;
    init::withdraw(data_dir)?;
    check_no_apps(session).await?;
    let host = match &args.advertise {
        Some(host) => host.clone(),
        None => join::local_address(&token).await?.to_string(),
    };
    let settings = args.node.settings(&host, token.role)?;
    check_ports(&settings)?;
    join::enroll(data_dir, &token, settings.clone(), args.adopt_data).await?;
    start_node(session, &settings, true).await?;
    Ok(report(&settings, ""))
}

fn read_token(argument: &str) -> Result<NodeToken> {
    let text = match argument {
        "-" => std::io::read_to_string(std::io::stdin())?,
        text => text.to_owned(),
    };
    let token = text.parse::<NodeToken>();
    Ok(token.map_err(|error| Failure::new(FailureKind::Usage, error.to_string()))?)
}

/// Keeps other commands from starting a daemon.
pub(super) fn lock(data_dir: &DataDir) -> Result<LockFile> {
    data_dir.create()?;
    Ok(LockFile::acquire_blocking(&data_dir.restart_lock())?)
}

fn report(NodeSettings { name, role, address, .. }: &NodeSettings, hint: &str) -> SetupReport {
    SetupReport {
        json: json!({ "name": name, "role": role, "address": address }),
        message: format!("this machine is {} {name} at {}{hint}", role.as_str(), address.api()),
    }
}

fn already_node(NodeSettings { name, role, address, .. }: &NodeSettings) -> Failure {
    let message = format!(
        "this machine is already {} {name} of a cluster, at {}; run `synod cluster leave` first",
        role.as_str(),
        address.api()
    );
    Failure::new(FailureKind::Conflict, message)
}

fn check_store(data_dir: &DataDir) -> Result<()> {
    data_dir.reject_other_consensus(false)?;
    let store = match StoreChoice::load(data_dir)? {
        StoreChoice::Embedded if !credentials_file(data_dir).exists() => return Ok(()),
        StoreChoice::Embedded => "`synod server`",
        StoreChoice::External(_) => "--store",
        StoreChoice::Members(_) => "--members",
    };
    let message = format!(
        "{} was set up with {store}, but a cluster's servers run their own store; nothing was \
         changed. Specify another directory with --data-dir",
        data_dir.path().display()
    );
    Err(Failure::new(FailureKind::Conflict, message).into())
}

/// Fails if the machine has apps, since the cluster's store does not know them.
async fn check_no_apps(CliSession { data_dir, terminal }: &CliSession) -> Result<()> {
    if !data_dir.store().exists()
        || launch::ensure_now(data_dir, terminal).await?.list_apps().await?.is_empty()
    {
        return Ok(());
    }
    let message = "this machine has apps of its own, which cannot join; stop them with `synod down \
                   --all`, or make it a cluster's first server with `synod cluster init`";
    Err(Failure::new(FailureKind::Conflict, message).into())
}

/// Starts or restarts the daemon as the node, and waits until the node is live.
async fn start_node(session: &CliSession, settings: &NodeSettings, is_new: bool) -> Result<()> {
    let CliSession { data_dir, terminal } = session;
    let start = async {
        reload_daemon(session, &settings.name, is_new).await?;
        launch::ensure_now(data_dir, terminal).await?;
        wait_until_live(data_dir).await?;
        // The node reports to the servers shortly before its API is up.
        launch::ensure_now(data_dir, terminal).await.map(drop)
    };
    if let Ok(result) = timeout(START_TIMEOUT, Box::pin(start)).await {
        return result;
    }
    let member_hint = ServerMember::find(data_dir)?.map(|member| {
        let logs = member.log_directory();
        format!(" and {}; servers must reach each other's peer ports", logs.display())
    });
    let message = format!(
        "node {} is set up but not live yet, and keeps trying; see {}{}. To give up, run `synod \
         node remove {0}` on a server and `synod cluster leave` here",
        settings.name,
        data_dir.daemon_log().display(),
        member_hint.unwrap_or_default()
    );
    Err(Failure::new(FailureKind::Unreachable, message).into())
}

/// Restarts a daemon that does not run as the node yet. Returns when it is back or has exited.
async fn reload_daemon(session: &CliSession, name: &str, is_new: bool) -> Result<()> {
    let (data_dir, client) = (&session.data_dir, session.data_dir.client());
    if !launch::is_running(&client, data_dir, &session.terminal, DAEMON_TIMEOUT).await? {
        return Ok(());
    }
    let old = client.show_health_json().await?;
    let pid = old["pid"].as_u64().and_then(|pid| u32::try_from(pid).ok());
    let Some(daemon) = pid.and_then(Process::find).filter(|_| is_new || old["node"] != name) else {
        return Ok(());
    };
    reload::request(data_dir, daemon.pid)?;
    client.shutdown().await?;
    while daemon.is_running()
        && !client.show_health_json().await.is_ok_and(|new| new["started_ms"] != old["started_ms"])
    {
        // The daemon is not this command's child, so it cannot report its start.
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
