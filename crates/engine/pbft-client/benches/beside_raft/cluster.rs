//! Members as processes on the loopback interface.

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
use synod_pbft_client::{Options, Quorum, survey, write_roster};
use synod_remote::Remote;
use synod_store::{Cluster as _, Store};
use tempfile::TempDir;

use crate::load::put;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Consensus {
    Pbft,
    Raft,
}

/// Dropping it kills the members and removes their data.
pub(crate) struct Cluster {
    places: Vec<Place>,
    processes: Vec<Child>,
    /// `None` under Raft.
    signing: Option<Options>,
    leader: usize,
    dir: TempDir,
}

struct Place {
    name: String,
    etcd: String,
    peer: String,
    native: String,
}

impl Cluster {
    /// Starts a new cluster, and waits until it takes writes.
    pub(crate) async fn start(
        consensus: Consensus,
        synod: &Path,
        dir: &Path,
    ) -> anyhow::Result<Self> {
        let places = places(if consensus == Consensus::Pbft { 4 } else { 3 })?;
        let dir = tempfile::tempdir_in(dir)?;
        let signing =
            (consensus == Consensus::Pbft).then(|| found(&places, dir.path())).transpose()?;
        let mut cluster = Self { places, processes: Vec::new(), signing, leader: 0, dir };
        for at in 0..cluster.size() {
            let process = cluster.command(synod, &cluster.places[at])?.spawn();
            cluster.processes.push(process.context("`synod` cannot be started")?);
        }
        cluster.leader = cluster.find_leader().await.with_context(|| cluster.last_words())?;
        Ok(cluster)
    }

    pub(crate) fn size(&self) -> usize {
        self.places.len()
    }

    /// The place of the leader or primary at the start.
    pub(crate) fn leader(&self) -> usize {
        self.leader
    }

    /// Under Raft it connects to the leader, which saves Raft a hop.
    pub(crate) async fn client(&self) -> anyhow::Result<Arc<dyn Store>> {
        Ok(match &self.signing {
            Some(options) => Arc::new(Quorum::connect(options.clone()).await?),
            None => Arc::new(self.remote(self.leader).await?),
        })
    }

    pub(crate) fn signal(&self, place: usize, signal: Signal) -> anyhow::Result<()> {
        Ok(kill_process(Pid::from_child(&self.processes[place]), signal)?)
    }

    async fn remote(&self, place: usize) -> anyhow::Result<Remote> {
        Ok(Remote::connect(synod_remote::Options::new([&self.places[place].native])).await?)
    }

    async fn find_leader(&self) -> anyhow::Result<usize> {
        put(&*self.client().await?, 0).await?;
        let Some(options) = &self.signing else {
            let mut statuses = Vec::new();
            for place in 0..self.size() {
                statuses.push(self.remote(place).await?.status().await?);
            }
            return statuses.iter().position(|it| it.leader == Some(it.id)).context("no leader");
        };
        for _ in 0..100 {
            let members = survey(options.epochs.clone(), Duration::from_secs(5)).await.members;
            let primaries: Vec<_> =
                members.iter().flat_map(|(_, it)| it).map(|it| it.primary).collect();
            let leads = |(member, _): &(RosterMember, _)| primaries == [member.id; 4];
            match members.iter().position(leads) {
                Some(place) => return Ok(place),
                None => tokio::time::sleep(Duration::from_millis(100)).await,
            }
        }
        anyhow::bail!("the members do not all name one primary")
    }

    fn command(&self, synod: &Path, place: &Place) -> anyhow::Result<Command> {
        let file = |extension| self.dir.path().join(&place.name).with_extension(extension);
        let mut command = Command::new(synod);
        command.arg("--data-dir").arg(file("data")).arg("server");
        command.args(["--listen-client", &place.etcd, "--listen-peer", &place.peer]);
        command.args(["--listen-native", &place.native]);
        if self.signing.is_some() {
            command.args(["--consensus", "pbft", "--signing-key"]).arg(file("key"));
            command.arg("--roster").arg(self.dir.path().join("roster.toml"));
        } else {
            let pairs = self.places.iter().map(|it| format!("{}=http://{}", it.name, it.peer));
            command.args(["--name", &place.name, "--initial-cluster"]);
            command.arg(pairs.collect::<Vec<_>>().join(","));
        }
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(file("log"))?);
        Ok(command)
    }

    fn last_words(&self) -> String {
        let log = self.dir.path().join(&self.places[0].name).with_extension("log");
        format!("the cluster does not come up:\n{}", fs::read_to_string(log).unwrap_or_default())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for process in &mut self.processes {
            // It may have ended already, which is as good.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

/// Each place has free ports at an address of its own. Connections leave from 127.0.0.1, so none takes
/// such a port before its member has.
fn places(count: usize) -> anyhow::Result<Vec<Place>> {
    let place = |number| {
        let bind = || TcpListener::bind(format!("127.0.0.{}:0", 10 + number));
        let listeners = [bind()?, bind()?, bind()?];
        let address = |at: usize| listeners[at].local_addr().map(|address| address.to_string());
        Ok(Place {
            name: format!("m{number}"),
            etcd: address(0)?,
            peer: address(1)?,
            native: address(2)?,
        })
    };
    (1..=count).map(place).collect()
}

/// Writes keys and roster, and answers with a client's options.
fn found(places: &[Place], dir: &Path) -> anyhow::Result<Options> {
    let mut members = Vec::new();
    for place in places {
        let key = SigningKey::generate()?;
        key.write_new(&dir.join(&place.name).with_extension("key"))?;
        members.push(RosterMember {
            id: RosterMember::id_of(&place.name),
            name: place.name.clone(),
            key: Signer::public_key(&key),
            peer_address: place.peer.clone(),
            client_address: place.native.clone(),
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
    Ok(Options::new(epochs, key))
}
