//! Starts, stops and inspects the member processes.

use std::fmt::Debug;
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use synod_etcd_proto::etcdserverpb::StatusRequest;
use synod_etcd_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use synod_remote::{RemoteOptions, RemoteStore};
use synod_store::{Cluster as _, MemberStatus};

use crate::client::etcd::connect;
use crate::consensus::ConsensusProtocol;
use crate::disk::SmallDisk;
use crate::network::MemberNetwork;
use crate::pbft_setup::{InitialMember, PbftSetup};
use crate::wall_clock::WallClocks;

/// Time for a member to start, or for the cluster to recover after all faults end. On a busy
/// machine an election takes seconds.
const HEALTHY_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for a member to exit after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

const CLIENT_PORT: u16 = 2379;
const CONSUL_PORT: u16 = 8500;
const PEER_PORT: u16 = 2380;
const NATIVE_PORT: u16 = 7979;
const ZOOKEEPER_PORT: u16 = 2181;
/// Added to the ports of an [`ExtraMember`].
const EXTRA_PORT_OFFSET: u16 = 1000;

/// The binary, network, clocks and disk that the members run on.
pub(crate) struct ClusterEnv {
    pub(crate) synod: PathBuf,
    pub(crate) consensus: ConsensusProtocol,
    /// Whether members that start from now on serve Consul's API.
    pub(crate) serves_consul: bool,
    pub(crate) serves_zookeeper: bool,
    pub(crate) member_count: usize,
    pub(crate) dir: PathBuf,
    pub(crate) network: MemberNetwork,
    pub(crate) clocks: Option<WallClocks>,
    /// A small disk that holds the last member's data, for disk faults.
    pub(crate) disk: Option<SmallDisk>,
}

/// A cluster of real processes, which are killed on drop.
pub(crate) struct ProcessCluster {
    pub(crate) env: ClusterEnv,
    members: Vec<MemberProcess>,
    /// `None` under Raft.
    pbft: Option<PbftSetup>,
    /// Number of members ever created, for naming the next one.
    members_created: usize,
}

struct MemberProcess {
    name: String,
    process: Option<Child>,
}

impl ProcessCluster {
    /// Bootstraps a cluster and waits until it is healthy.
    pub(crate) async fn start(env: ClusterEnv) -> anyhow::Result<Self> {
        let member = |index| MemberProcess { name: format!("n{}", index + 1), process: None };
        let members: Vec<MemberProcess> = (0..env.member_count).map(member).collect();
        let mut cluster = Self { members_created: env.member_count, env, members, pbft: None };
        match cluster.env.consensus {
            ConsensusProtocol::Pbft => cluster.bootstrap_pbft()?,
            ConsensusProtocol::Raft => cluster.bootstrap_raft()?,
        }
        cluster.wait_until_healthy().await?;
        Ok(cluster)
    }

    fn bootstrap_raft(&mut self) -> anyhow::Result<()> {
        let pair = |index| format!("{}={}", self.name(index), self.peer_url(index));
        let pairs = (0..self.env.member_count).map(pair).collect::<Vec<_>>().join(",");
        (0..self.env.member_count)
            .try_for_each(|index| self.spawn(index, &["--initial-cluster", &pairs]))
    }

    fn bootstrap_pbft(&mut self) -> anyhow::Result<()> {
        let initial_member = |index| InitialMember {
            name: self.name(index).to_owned(),
            peer: format!("{}:{PEER_PORT}", self.env.network.address(index)),
            native: self.native_address(index),
        };
        let initial_members = (0..self.env.member_count).map(initial_member).collect();
        self.pbft = Some(PbftSetup::create(&self.env.dir, initial_members)?);
        (0..self.env.member_count).try_for_each(|index| self.spawn(index, &[]))
    }

    pub(crate) fn pbft(&self) -> Option<&PbftSetup> {
        self.pbft.as_ref()
    }

    pub(crate) fn name(&self, index: usize) -> &str {
        &self.members[index].name
    }

    /// Returns each member's etcd and native address.
    pub(crate) fn addresses(&self) -> Vec<(String, String)> {
        let address = |index| self.env.network.address(index);
        (0..self.env.member_count)
            .map(|index| (format!("{}:{CLIENT_PORT}", address(index)), self.native_address(index)))
            .collect()
    }

    pub(crate) fn consul_address(&self, index: usize) -> String {
        format!("{}:{CONSUL_PORT}", self.env.network.address(index))
    }

    pub(crate) fn zookeeper_address(&self, index: usize) -> String {
        format!("{}:{ZOOKEEPER_PORT}", self.env.network.address(index))
    }

    fn native_address(&self, index: usize) -> String {
        format!("{}:{NATIVE_PORT}", self.env.network.address(index))
    }

    pub(crate) fn peer_url(&self, index: usize) -> String {
        format!("http://{}:{PEER_PORT}", self.env.network.address(index))
    }

    pub(crate) fn data_dir(&self, index: usize) -> PathBuf {
        let dir = match &self.env.disk {
            Some(disk) if index + 1 == self.env.member_count => &disk.root,
            _ => &self.env.dir,
        };
        dir.join(&self.members[index].name)
    }

    fn log_path(&self, index: usize) -> PathBuf {
        self.log_path_for(&self.members[index].name)
    }

    fn log_path_for(&self, name: &str) -> PathBuf {
        self.env.dir.join(format!("{name}.log"))
    }

    /// Starts a stopped member from its data directory.
    pub(crate) fn restart(&mut self, index: usize) -> anyhow::Result<()> {
        self.spawn(index, &[])
    }

    /// Restarts the members one at a time, waiting for a healthy cluster after each.
    pub(crate) async fn rolling_restart(&mut self) -> anyhow::Result<()> {
        for index in 0..self.env.member_count {
            self.stop(index).await?;
            self.restart(index)?;
            self.wait_until_healthy().await?;
        }
        Ok(())
    }

    fn spawn(&mut self, index: usize, extra_args: &[&str]) -> anyhow::Result<()> {
        let (name, data_dir) = (&self.members[index].name, self.data_dir(index));
        let process = self.spawn_process(index, name, &data_dir, 0, extra_args)?;
        self.members[index].process = Some(process);
        Ok(())
    }

    /// Starts an additional member on the host of member `index`, using other ports.
    pub(crate) fn spawn_extra(
        &self,
        index: usize,
        name: &str,
        data_dir: &Path,
        extra_args: &[&str],
    ) -> anyhow::Result<ExtraMember> {
        let log = self.log_path_for(name);
        let log_offset = fs::metadata(&log).map_or(0, |log| log.len());
        let process = self.spawn_process(index, name, data_dir, EXTRA_PORT_OFFSET, extra_args)?;
        Ok(ExtraMember { name: name.to_owned(), process, log, log_offset })
    }

    fn spawn_process(
        &self,
        index: usize,
        name: &str,
        data_dir: &Path,
        port_offset: u16,
        extra_args: &[&str],
    ) -> anyhow::Result<Child> {
        let address = self.env.network.address(index);
        let log = File::options().create(true).append(true).open(self.log_path_for(name))?;
        let mut command = self.env.network.command(index, &self.env.synod);
        command.arg("--data-dir").arg(data_dir).args(["server", "--insecure-listen"]);
        match &self.pbft {
            Some(pbft) => pbft.add_server_args(name, &mut command),
            None => _ = command.args(["--name", name]),
        }
        for (flag, port) in [
            ("--listen-client", CLIENT_PORT),
            ("--listen-peer", PEER_PORT),
            ("--listen-native", NATIVE_PORT),
        ] {
            command.args([flag, &format!("{address}:{}", port + port_offset)]);
        }
        if self.env.serves_consul && port_offset == 0 {
            command.args(["--listen-consul", &self.consul_address(index)]);
        }
        if self.env.serves_zookeeper && port_offset == 0 {
            command.args(["--listen-zookeeper", &self.zookeeper_address(index)]);
        }
        if let Some(clocks) = &self.env.clocks {
            clocks.configure(index, &mut command)?;
        }
        // Use a separate process group: signals for the test must not reach the members, and the
        // kernel sends SIGHUP to an orphaned group that contains a stopped process.
        command.args(extra_args).process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        command.spawn().with_context(|| format!("failed to start {command:?}"))
    }

    /// Signals the member if it is running.
    pub(crate) fn signal(&self, index: usize, signal: Signal) -> anyhow::Result<()> {
        if let Some(process) = &self.members[index].process {
            kill_process(Pid::from_child(process), signal)?;
        }
        Ok(())
    }

    /// Kills the member with SIGKILL.
    pub(crate) fn kill(&mut self, index: usize) -> anyhow::Result<()> {
        if let Some(mut process) = self.members[index].process.take() {
            process.kill()?;
            process.wait()?;
        }
        Ok(())
    }

    /// Sends SIGTERM and waits for the member to exit. A failed exit is accepted only if the last
    /// log line reports a sync failure.
    pub(crate) async fn stop(&mut self, index: usize) -> anyhow::Result<()> {
        self.signal(index, Signal::TERM)?;
        let name = self.members[index].name.clone();
        let Some(process) = &mut self.members[index].process else { return Ok(()) };
        let deadline = Instant::now() + STOP_TIMEOUT;
        let status = loop {
            if let Some(status) = process.try_wait()? {
                break status;
            }
            ensure!(Instant::now() < deadline, "{name} did not exit within {STOP_TIMEOUT:?}");
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        let last_line = self.last_log_line(index)?;
        let has_failed_disk = self.env.disk.is_some() && last_line.contains("sync failed");
        ensure!(
            status.success() || has_failed_disk,
            "{name} failed with {status} after SIGTERM: {last_line}"
        );
        self.members[index].process = None;
        Ok(())
    }

    fn last_log_line(&self, index: usize) -> anyhow::Result<String> {
        let log = fs::read_to_string(self.log_path(index))?;
        Ok(log.lines().last().unwrap_or_default().to_owned())
    }

    pub(crate) fn pid(&self, index: usize) -> Option<u32> {
        self.members[index].process.as_ref().map(Child::id)
    }

    /// Reaps members that exited on their own. Returns each one's index and a message with its last
    /// log line.
    pub(crate) fn reap_exited(&mut self) -> anyhow::Result<Vec<(usize, String)>> {
        let mut exited = Vec::new();
        for index in 0..self.env.member_count {
            let Some(process) = &mut self.members[index].process else { continue };
            if let Some(status) = process.try_wait()? {
                self.members[index].process = None;
                let last_line = self.last_log_line(index)?;
                exited.push((
                    index,
                    format!("{} exited with {status}: {last_line}", self.name(index)),
                ));
            }
        }
        Ok(exited)
    }

    /// Connects to this member only.
    async fn connect_member(&self, index: usize) -> Option<RemoteStore> {
        let timeout = Duration::from_millis(800);
        let options = RemoteOptions { timeout, ..RemoteOptions::new([self.native_address(index)]) };
        RemoteStore::connect(options).await.ok()
    }

    /// Returns the member's status, or `None` if it does not respond.
    pub(crate) async fn status(&self, index: usize) -> Option<MemberStatus> {
        self.members[index].process.as_ref()?;
        let client = self.connect_member(index).await?;
        tokio::time::timeout(Duration::from_secs(1), client.status()).await.ok()?.ok()
    }

    /// Returns the leader's index.
    pub(crate) async fn leader(&self) -> Option<usize> {
        if let Some(pbft) = &self.pbft {
            return pbft.primary().await;
        }
        for index in 0..self.env.member_count {
            if let Some(status) = self.status(index).await
                && status.leader == Some(status.id)
            {
                return Some(index);
            }
        }
        None
    }

    /// Clears network and disk faults, resumes paused members, and restarts stopped ones.
    pub(crate) fn heal(&mut self) -> anyhow::Result<()> {
        self.env.network.heal()?;
        if let Some(disk) = &self.env.disk {
            disk.free()?;
        }
        for index in 0..self.env.member_count {
            match self.members[index].process {
                Some(_) => self.signal(index, Signal::CONT)?,
                None => self.restart(index)?,
            }
        }
        Ok(())
    }

    /// Waits until every member is a voter and has applied the highest commit index seen when all
    /// first responded.
    pub(crate) async fn wait_until_healthy(&mut self) -> anyhow::Result<()> {
        match self.env.consensus {
            ConsensusProtocol::Pbft => self.wait_for_pbft().await,
            ConsensusProtocol::Raft => self.wait_for_raft().await.map(drop),
        }
    }

    async fn wait_for_pbft(&mut self) -> anyhow::Result<()> {
        let deadline = Instant::now() + HEALTHY_TIMEOUT;
        let mut target = None;
        loop {
            let overviews = self.pbft().expect("cluster runs PBFT").poll_members().await.members;
            let voters =
                overviews.iter().flat_map(|(_, overview)| overview).filter(|it| it.is_voter);
            let executed: Vec<_> = voters.map(|overview| overview.status.executed).collect();
            if executed.len() == overviews.len() && self.serves_etcd().await {
                let target = *target.get_or_insert(executed.iter().copied().max());
                if executed.into_iter().min() >= target {
                    return Ok(());
                }
            }
            self.wait_for_next_poll(deadline, &overviews).await?;
        }
    }

    /// Returns whether all etcd fronts respond. Under PBFT they may start later than the native
    /// fronts.
    async fn serves_etcd(&self) -> bool {
        for (address, _) in self.addresses() {
            let mut member = MaintenanceClient::new(connect(&address));
            let status =
                tokio::time::timeout(Duration::from_secs(1), member.status(StatusRequest {}));
            if !matches!(status.await, Ok(Ok(_))) {
                return false;
            }
        }
        true
    }

    /// Sleeps for one poll interval. Fails if a member has exited or the deadline has passed.
    async fn wait_for_next_poll(
        &mut self,
        deadline: Instant,
        statuses: &impl Debug,
    ) -> anyhow::Result<()> {
        if let [(_, output), ..] = &self.reap_exited()?[..] {
            bail!("{output}");
        }
        ensure!(
            Instant::now() < deadline,
            "the cluster is still unhealthy {HEALTHY_TIMEOUT:?} after all faults ended: \
             {statuses:#?}"
        );
        tokio::time::sleep(POLL_INTERVAL).await;
        Ok(())
    }

    /// Waits until the Raft cluster is healthy, and returns the members' statuses.
    pub(crate) async fn wait_for_raft(&mut self) -> anyhow::Result<Vec<MemberStatus>> {
        let deadline = Instant::now() + HEALTHY_TIMEOUT;
        let mut target = None;
        loop {
            let mut statuses = Vec::new();
            for index in 0..self.env.member_count {
                statuses.extend(self.status(index).await);
            }
            if statuses.len() == self.env.member_count {
                let highest_commit = statuses.iter().map(|status| status.committed).max();
                let target = *target.get_or_insert(highest_commit);
                let is_healthy = |status: &MemberStatus| {
                    !status.is_learner && status.leader.is_some() && Some(status.applied) >= target
                };
                if statuses.iter().all(is_healthy) {
                    return Ok(statuses);
                }
            }
            self.wait_for_next_poll(deadline, &statuses).await?;
        }
    }

    /// Replaces a stopped, removed member with an empty one that joins through member `via`.
    pub(crate) fn replace(&mut self, index: usize, via: usize) -> anyhow::Result<()> {
        let old_dir = self.data_dir(index);
        self.members_created += 1;
        self.members[index].name = format!("n{}", self.members_created);
        fs::remove_dir_all(&old_dir).with_context(|| old_dir.display().to_string())?;
        let peer = format!("{}:{PEER_PORT}", self.env.network.address(via));
        self.spawn(index, &["--join", &peer])
    }

    /// Runs `synod` and returns its stdout.
    pub(crate) async fn synod(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let mut command = tokio::process::Command::new(&self.env.synod);
        command.args(arguments).stdin(Stdio::null()).env("NO_COLOR", "1");
        let output = command.output().await?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "synod {} failed: {}", arguments.join(" "), stderr.trim());
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Returns the panic messages in the members' logs.
    pub(crate) fn panics(&self) -> anyhow::Result<Vec<String>> {
        let mut violations = Vec::new();
        for entry in fs::read_dir(&self.env.dir)? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == "log") {
                let log = String::from_utf8_lossy(&fs::read(&path)?).into_owned();
                let lines = log.lines().filter(|line| line.contains("panicked at"));
                violations.extend(lines.map(|line| format!("{}: {line}", file_name(&path))));
            }
        }
        Ok(violations)
    }
}

/// A member process in addition to the regular ones. Killed on drop.
pub(crate) struct ExtraMember {
    name: String,
    process: Child,
    log: PathBuf,
    /// The log's length when this process started.
    log_offset: u64,
}

impl ExtraMember {
    /// Waits for the process to exit on its own, and returns its log output.
    pub(crate) async fn wait_for_exit(mut self) -> anyhow::Result<String> {
        let deadline = Instant::now() + HEALTHY_TIMEOUT;
        while self.process.try_wait()?.is_none() {
            ensure!(Instant::now() < deadline, "timed out waiting for {} to exit", self.name);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let output = fs::read(&self.log)?;
        Ok(String::from_utf8_lossy(&output[self.log_offset as usize..]).into_owned())
    }
}

impl Drop for ExtraMember {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

impl Drop for ProcessCluster {
    fn drop(&mut self) {
        for index in 0..self.env.member_count {
            // The process may have exited already.
            let _ = self.kill(index);
        }
    }
}
