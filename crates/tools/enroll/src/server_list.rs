//! Keeps a node's list of servers current, also across a restore.

use std::time::Duration;

use anyhow::Result;
use futures_util::future::join_all;
use synod_admission::server_addresses;
use synod_datadir::DataDir;
use synod_nodes::NodeDirectory;
use synod_peers::NodeSettings;
use synod_remote::{RemoteOptions, RemoteStore};
use synod_store::Cluster;
use synod_sys::process::Process;
use synod_sys::signal::Signal;
use tokio::time::{sleep, timeout};

use crate::reload;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);

/// Returns the servers in an order that depends on the node, which spreads the workers over them.
pub(crate) fn dial_order(settings: &NodeSettings) -> Vec<String> {
    let mut servers = settings.servers.clone();
    let sum: usize = settings.id.bytes().map(usize::from).sum();
    servers.rotate_left(sum.checked_rem(settings.servers.len()).unwrap_or(0));
    servers
}

/// Saves the servers' addresses in the node's settings whenever they change.
pub(crate) async fn save_changes(data_dir: DataDir, directory: NodeDirectory) {
    let mut changes = directory.subscribe();
    loop {
        if let Err(error) = save(&data_dir, server_addresses(&directory.servers())) {
            tracing::warn!("failed to save the list of servers: {error:#}");
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

fn save(data_dir: &DataDir, servers: Vec<String>) -> Result<()> {
    match NodeSettings::load(data_dir.path())? {
        Some(settings) if settings.servers != servers && !servers.is_empty() => {
            Ok(NodeSettings { servers, ..settings }.save(data_dir.path())?)
        }
        _ => Ok(()),
    }
}

/// Gives a worker's connection the saved addresses. Restarts the daemon if the servers were restored
/// from a backup, because its sessions, leases and caches belong to the old store.
pub(crate) async fn follow(data_dir: DataDir, store: RemoteStore, options: RemoteOptions) {
    loop {
        // `synod cluster reconnect` changes the file without notifying the daemon.
        sleep(CHECK_INTERVAL).await;
        let Ok(Some(settings)) = NodeSettings::load(data_dir.path()) else { continue };
        options.endpoints.edit(|book| book.configured = dial_order(&settings));
        if let Ok(Ok(status)) = timeout(PROBE_TIMEOUT, store.status()).await
            && status.leader.is_some()
        {
            continue;
        }
        let probes = settings.servers.iter().map(|server| {
            RemoteStore::connect(RemoteOptions {
                security: options.security.clone(),
                timeout: PROBE_TIMEOUT,
                ..RemoteOptions::new([server])
            })
        });
        let mut probes = settings.servers.iter().zip(join_all(probes).await);
        let is_restored = |other: &RemoteStore| other.cluster_id() != store.cluster_id();
        if let Some((server, _)) = probes.find(|(_, other)| other.as_ref().is_ok_and(is_restored)) {
            tracing::info!(server, "the cluster was restored from a backup; restarting the daemon");
            match restart_at(&data_dir, server) {
                Ok(()) => return,
                Err(error) => tracing::error!("failed to restart the daemon: {error:#}"),
            }
        }
    }
}

fn restart_at(data_dir: &DataDir, server: &str) -> Result<()> {
    save(data_dir, vec![server.to_owned()])?;
    reload::request(data_dir, std::process::id())?;
    Process::current()?.signal(Signal::TERM)?;
    Ok(())
}
