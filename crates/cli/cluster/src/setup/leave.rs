//! `synod cluster leave`: stops a node, and makes its data directory an ordinary one again.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::json;
use synod_agent::offline;
use synod_cli_session::CliSession;
use synod_daemon::launch::{self, restart_file};
use synod_daemon::{data_plane, is_node_listed};
use synod_datadir::DataDir;
use synod_enroll::ServerMember;
use synod_operation::{Failure, FailureKind};
use synod_peers::NodeSettings;
use synod_sys::clock::now_ms;
use synod_sys::lock::{LockFile, LockHolder};
use synod_sys::process::Process;
use synod_sys::signal::Signal;
use tokio::time::timeout;

use super::{SetupReport, enter, load_settings};

/// A daemon that takes longer to stop is waiting for the servers, and is killed.
const DAEMON_GRACE: Duration = Duration::from_secs(3);
const FORCED_GRACE: Duration = Duration::from_secs(1);

pub(super) async fn run(session: &CliSession, force: bool) -> Result<SetupReport> {
    let (data_dir, settings) = (&session.data_dir, load_settings(session)?);
    let name = &settings.name;
    if !force {
        check_removed(data_dir, &settings).await?;
    }
    let _locks = (enter::lock(data_dir)?, stop_daemon(data_dir).await?);
    for app in offline::apps(data_dir.path())? {
        offline::stop_all(data_dir.path(), &app, force.then_some(FORCED_GRACE))?;
    }
    data_plane::stop_orphaned(data_dir).await?;
    let directory = NodeSettings::directory(data_dir.path());
    let mut message = format!("node {name} has left its cluster; the services' data is still here");
    let mut kept = None;
    if let Some(member) = ServerMember::find(data_dir)? {
        member.stop().await?;
        // This may be the last copy of the store.
        let path = directory.with_extension(format!("left-{}", now_ms()));
        fs::rename(&directory, &path)
            .with_context(|| format!("cannot create {}", path.display()))?;
        message += &format!(", and its store and keys are in {}", path.display());
        kept = Some(path.display().to_string());
    } else {
        fs::remove_dir_all(&directory)
            .with_context(|| format!("cannot remove {}", directory.display()))?;
    }
    Ok(SetupReport { json: json!({ "name": name, "kept": kept }), message })
}

async fn check_removed(data_dir: &DataDir, settings: &NodeSettings) -> Result<(), Failure> {
    let name = &settings.name;
    let (kind, reason) = match is_node_listed(data_dir).await {
        Some(false) => return Ok(()),
        Some(true) => (FailureKind::Conflict, format!("the cluster still has node {name}")),
        None => {
            (FailureKind::Unreachable, format!("no server confirms that node {name} was removed"))
        }
    };
    let message = if settings.servers == [settings.address.api()] {
        format!(
            "{name} is the cluster's only server. To keep the cluster, first add another with \
             `synod cluster token --server`, then drain and remove {name}. To end the cluster, run \
             `synod cluster leave --force` here and on each worker; that stops their instances, \
             and keeps the data"
        )
    } else {
        format!(
            "{reason}; run `synod node drain {name}` and `synod node remove {name}` on a server \
             first, or pass --force"
        )
    };
    Err(Failure::new(kind, message))
}

/// Stops the daemon, and takes its lock so that no other starts.
async fn stop_daemon(data_dir: &DataDir) -> Result<LockFile> {
    for signal in [Signal::TERM, Signal::KILL, Signal::KILL] {
        restart_file::remove(data_dir)?;
        let holder = LockFile::holder(&data_dir.lock())?;
        if let Some(LockHolder::Process(pid)) = holder
            && let Some(daemon) = Process::find(pid)
        {
            daemon.signal(signal)?;
        }
        // The next signal follows a timeout.
        let _ = timeout(DAEMON_GRACE, launch::wait_until_gone(data_dir, holder)).await;
    }
    Ok(LockFile::acquire(&data_dir.lock())?)
}
