//! Runs the benchmark's cluster as `synod server` processes on the loopback interface.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use rustix::process::{Pid, Signal, kill_process};
use synod_crypto::ed25519::SigningKey;
use synod_pbft::{AccessLevel, EpochChain, Roster, RosterClient, RosterMember, Signer};
use synod_pbft_client::{PbftClient, PbftClientOptions, cluster_status, write_roster};
use synod_remote::RemoteStore;
use synod_store::{Cluster as _, Store};
use tempfile::TempDir;

use crate::load::put;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BenchConsensus {
    Pbft,
    Raft,
}

/// A running cluster. Dropping it kills the members and removes their data.
pub(crate) struct BenchCluster {
    nodes: Vec<BenchNode>,
    processes: Vec<Child>,
    /// `None` under Raft.
    pbft_options: Option<PbftClientOptions>,
    leader: usize,
    dir: TempDir,
}

struct BenchNode {
    name: String,
    etcd_address: String,
    peer_address: String,
    native_address: String,
}

impl BenchCluster {
    /// Starts a new cluster, and waits until it accepts writes.
    pub(crate) async fn start(
        consensus: BenchConsensus,
        synod: &Path,
        dir: &Path,
    ) -> anyhow::Result<Self> {
        let nodes = allocate_nodes(if consensus == BenchConsensus::Pbft { 4 } else { 3 })?;
        let dir = tempfile::tempdir_in(dir)?;
        let pbft_options = (consensus == BenchConsensus::Pbft)
            .then(|| bootstrap_pbft(&nodes, dir.path()))
            .transpose()?;
        let mut cluster = Self { nodes, processes: Vec::new(), pbft_options, leader: 0, dir };
        for index in 0..cluster.size() {
            let process = cluster.command(synod, &cluster.nodes[index])?.spawn();
            cluster.processes.push(process.context("failed to start `synod`")?);
        }
        cluster.leader =
            cluster.find_leader().await.with_context(|| cluster.start_failure_message())?;
        Ok(cluster)
    }

    pub(crate) fn size(&self) -> usize {
        self.nodes.len()
    }

    /// Returns the index of the initial leader or primary.
    pub(crate) fn leader(&self) -> usize {
        self.leader
    }

    /// Connects a client. Under Raft it connects to the leader, which saves a hop.
    pub(crate) async fn client(&self) -> anyhow::Result<Arc<dyn Store>> {
        Ok(match &self.pbft_options {
            Some(options) => Arc::new(PbftClient::connect(options.clone()).await?),
            None => Arc::new(self.remote(self.leader).await?),
        })
    }

    pub(crate) fn signal(&self, index: usize, signal: Signal) -> anyhow::Result<()> {
        Ok(kill_process(Pid::from_child(&self.processes[index]), signal)?)
    }

    async fn remote(&self, index: usize) -> anyhow::Result<RemoteStore> {
        Ok(RemoteStore::connect(synod_remote::RemoteOptions::new([
            &self.nodes[index].native_address
        ]))
        .await?)
    }

    async fn find_leader(&self) -> anyhow::Result<usize> {
        put(&*self.client().await?, 0).await?;
        let Some(options) = &self.pbft_options else {
            let mut statuses = Vec::new();
            for index in 0..self.size() {
                statuses.push(self.remote(index).await?.status().await?);
            }
            return statuses.iter().position(|it| it.leader == Some(it.id)).context("no leader");
        };
        for _ in 0..100 {
            let members =
                cluster_status(options.epochs.clone(), Duration::from_secs(5)).await.members;
            let primaries: Vec<_> =
                members.iter().flat_map(|(_, it)| it).map(|it| it.primary).collect();
            let is_agreed_primary = |(member, _): &(RosterMember, _)| primaries == [member.id; 4];
            match members.iter().position(is_agreed_primary) {
                Some(index) => return Ok(index),
                None => tokio::time::sleep(Duration::from_millis(100)).await,
            }
        }
        anyhow::bail!("the members disagree on the primary")
    }

    fn command(&self, synod: &Path, node: &BenchNode) -> anyhow::Result<Command> {
        let file = |extension| self.dir.path().join(&node.name).with_extension(extension);
        let mut command = Command::new(synod);
        command.arg("--data-dir").arg(file("data")).arg("server");
        command.args(["--listen-client", &node.etcd_address, "--listen-peer", &node.peer_address]);
        command.args(["--listen-native", &node.native_address]);
        if self.pbft_options.is_some() {
            command.args(["--consensus", "pbft", "--signing-key"]).arg(file("key"));
            command.arg("--roster").arg(self.dir.path().join("roster.toml"));
        } else {
            let pairs =
                self.nodes.iter().map(|it| format!("{}=http://{}", it.name, it.peer_address));
            command.args(["--name", &node.name, "--initial-cluster"]);
            command.arg(pairs.collect::<Vec<_>>().join(","));
        }
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(file("log"))?);
        Ok(command)
    }

    fn start_failure_message(&self) -> String {
        let log = self.dir.path().join(&self.nodes[0].name).with_extension("log");
        format!("the cluster failed to start:\n{}", fs::read_to_string(log).unwrap_or_default())
    }
}

impl Drop for BenchCluster {
    fn drop(&mut self) {
        for process in &mut self.processes {
            // The process may have exited already.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

/// Picks free ports on a separate loopback address for each node. Outgoing connections use
/// 127.0.0.1, so they cannot take a port before its member binds it.
fn allocate_nodes(count: usize) -> anyhow::Result<Vec<BenchNode>> {
    let node = |number| {
        let bind = || TcpListener::bind(format!("127.0.0.{}:0", 10 + number));
        let listeners = [bind()?, bind()?, bind()?];
        let address =
            |index: usize| listeners[index].local_addr().map(|address| address.to_string());
        Ok(BenchNode {
            name: format!("m{number}"),
            etcd_address: address(0)?,
            peer_address: address(1)?,
            native_address: address(2)?,
        })
    };
    (1..=count).map(node).collect()
}

/// Writes the keys and the roster, and returns the client options.
fn bootstrap_pbft(nodes: &[BenchNode], dir: &Path) -> anyhow::Result<PbftClientOptions> {
    let mut members = Vec::new();
    for node in nodes {
        let key = SigningKey::generate()?;
        key.write_new(&dir.join(&node.name).with_extension("key"))?;
        members.push(RosterMember {
            id: RosterMember::id_of(&node.name),
            name: node.name.clone(),
            key: Signer::public_key(&key),
            peer_address: node.peer_address.clone(),
            client_address: node.native_address.clone(),
            operator: String::new(),
        });
    }
    let key = SigningKey::generate()?;
    let client = RosterClient {
        name: "bench".into(),
        key: Signer::public_key(&key),
        access: AccessLevel::Write,
    };
    let epochs = EpochChain::new(Roster::new("bench".into(), members, vec![client])?);
    fs::write(dir.join("roster.toml"), write_roster(&epochs))?;
    Ok(PbftClientOptions::new(epochs, key))
}
