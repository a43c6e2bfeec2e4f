//! The members as processes, and what can be done to each.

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

/// What a member may take to come up, and a cluster to be well after all faults are over. On a busy
/// machine an election takes seconds.
const HEALTHY_TIMEOUT: Duration = Duration::from_secs(60);
/// What a member may take to end when it is asked to.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// How often something is looked at that can't be waited for.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

const CLIENT_PORT: u16 = 2379;
const PEER_PORT: u16 = 2380;
const NATIVE_PORT: u16 = 7979;
/// Of members beside the three, what is added to these.
const EXTRA_PORT_OFFSET: u16 = 1000;

/// What the members run on.
pub(crate) struct ClusterEnv {
    pub(crate) synod: PathBuf,
    pub(crate) consensus: ConsensusProtocol,
    /// How many members there are.
    pub(crate) member_count: usize,
    pub(crate) dir: PathBuf,
    pub(crate) network: MemberNetwork,
    pub(crate) clocks: Option<WallClocks>,
    /// The disk of the member in the last place.
    pub(crate) disk: Option<SmallDisk>,
}

/// The members. Dropping them kills them.
pub(crate) struct ProcessCluster {
    pub(crate) env: ClusterEnv,
    members: Vec<MemberProcess>,
    /// `None` under Raft.
    pbft: Option<PbftSetup>,
    /// Members that there have ever been.
    members_created: usize,
}

struct MemberProcess {
    name: String,
    process: Option<Child>,
}

impl ProcessCluster {
    /// Starts the members of a new cluster, and waits until they are one.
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

    /// Where clients reach each member: over the etcd API, and natively.
    pub(crate) fn addresses(&self) -> Vec<(String, String)> {
        let address = |index| self.env.network.address(index);
        (0..self.env.member_count)
            .map(|index| (format!("{}:{CLIENT_PORT}", address(index)), self.native_address(index)))
            .collect()
    }

    fn native_address(&self, index: usize) -> String {
        format!("{}:{NATIVE_PORT}", self.env.network.address(index))
    }

    pub(crate) fn peer_url(&self, index: usize) -> String {
        format!("http://{}:{PEER_PORT}", self.env.network.address(index))
    }

    /// Where a member keeps its data.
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

    /// Starts a member that was there before.
    pub(crate) fn restart(&mut self, index: usize) -> anyhow::Result<()> {
        self.spawn(index, &[])
    }

    /// Restarts all members as an upgrade does it, each when the last is well.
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

    /// Runs a member beside the three, at other ports of a place.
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
        if let Some(clocks) = &self.env.clocks {
            clocks.configure(index, &mut command)?;
        }
        // A group of its own: signals for the run are not for the members, and a kernel that finds a
        // stopped process in a group without a parent hangs it up.
        command.args(extra_args).process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        command.spawn().with_context(|| format!("{command:?} can't be started"))
    }

    /// Sends a signal to a member that runs.
    pub(crate) fn signal(&self, index: usize, signal: Signal) -> anyhow::Result<()> {
        if let Some(process) = &self.members[index].process {
            kill_process(Pid::from_child(process), signal)?;
        }
        Ok(())
    }

    /// Ends a member in the midst of whatever it does.
    pub(crate) fn kill(&mut self, index: usize) -> anyhow::Result<()> {
        if let Some(mut process) = self.members[index].process.take() {
            process.kill()?;
            process.wait()?;
        }
        Ok(())
    }

    /// Asks a member to end, and waits until it has. One whose disk fails may be ending already, with the
    /// reason as its last word.
    pub(crate) async fn stop(&mut self, index: usize) -> anyhow::Result<()> {
        self.signal(index, Signal::TERM)?;
        let name = self.members[index].name.clone();
        let Some(process) = &mut self.members[index].process else { return Ok(()) };
        let deadline = Instant::now() + STOP_TIMEOUT;
        let status = loop {
            if let Some(status) = process.try_wait()? {
                break status;
            }
            ensure!(Instant::now() < deadline, "{name} does not end within {STOP_TIMEOUT:?}");
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        let last = self.last_log_line(index)?;
        let has_failed_disk = self.env.disk.is_some() && last.contains("sync failed");
        ensure!(
            status.success() || has_failed_disk,
            "{name} was asked to end and did so with {status}: {last}"
        );
        self.members[index].process = None;
        Ok(())
    }

    fn last_log_line(&self, index: usize) -> anyhow::Result<String> {
        let log = fs::read_to_string(self.log_path(index))?;
        Ok(log.lines().last().unwrap_or_default().to_owned())
    }

    /// The process of a member that runs.
    pub(crate) fn pid(&self, index: usize) -> Option<u32> {
        self.members[index].process.as_ref().map(Child::id)
    }

    /// Members that have ended by themselves, with what they said last.
    pub(crate) fn reap_exited(&mut self) -> anyhow::Result<Vec<(usize, String)>> {
        let mut exited = Vec::new();
        for index in 0..self.env.member_count {
            let Some(process) = &mut self.members[index].process else { continue };
            if let Some(status) = process.try_wait()? {
                self.members[index].process = None;
                let last = self.last_log_line(index)?;
                exited.push((index, format!("{} ended with {status}: {last}", self.name(index))));
            }
        }
        Ok(exited)
    }

    /// A client of one member alone.
    async fn connect_member(&self, index: usize) -> Option<RemoteStore> {
        let timeout = Duration::from_millis(800);
        let options = RemoteOptions { timeout, ..RemoteOptions::new([self.native_address(index)]) };
        RemoteStore::connect(options).await.ok()
    }

    /// How a member stands, if it says so.
    pub(crate) async fn status(&self, index: usize) -> Option<MemberStatus> {
        self.members[index].process.as_ref()?;
        let client = self.connect_member(index).await?;
        tokio::time::timeout(Duration::from_secs(1), client.status()).await.ok()?.ok()
    }

    /// The place of the member that leads.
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

    /// Ends all faults of the ground, and starts who is down.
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

    /// Waits until every member votes, and has applied what was committed when all of them had a say.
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
            let all = self.pbft().expect("it runs PBFT").poll_members().await.members;
            let voters = all.iter().flat_map(|(_, overview)| overview).filter(|it| it.is_voter);
            let executed: Vec<_> = voters.map(|overview| overview.status.executed).collect();
            if executed.len() == all.len() && self.serves_etcd().await {
                let target = *target.get_or_insert(executed.iter().copied().max());
                if executed.into_iter().min() >= target {
                    return Ok(());
                }
            }
            self.wait_for_next_poll(deadline, &all).await?;
        }
    }

    /// A party's etcd front may start later than its native one.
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

    /// Pauses before the next look, unless there is no hope that the members get well.
    async fn wait_for_next_poll(
        &mut self,
        deadline: Instant,
        seen: &impl Debug,
    ) -> anyhow::Result<()> {
        if let [(_, output), ..] = &self.reap_exited()?[..] {
            bail!("{output}");
        }
        ensure!(
            Instant::now() < deadline,
            "{HEALTHY_TIMEOUT:?} after all faults ended the members are not well yet: {seen:#?}"
        );
        tokio::time::sleep(POLL_INTERVAL).await;
        Ok(())
    }

    /// Waits until Raft's members are well, and returns how the members stand.
    pub(crate) async fn wait_for_raft(&mut self) -> anyhow::Result<Vec<MemberStatus>> {
        let deadline = Instant::now() + HEALTHY_TIMEOUT;
        let mut target = None;
        loop {
            let mut all = Vec::new();
            for index in 0..self.env.member_count {
                all.extend(self.status(index).await);
            }
            if all.len() == self.env.member_count {
                let newest = all.iter().map(|status| status.committed).max();
                let target = *target.get_or_insert(newest);
                let is_healthy = |status: &MemberStatus| {
                    !status.is_learner && status.leader.is_some() && Some(status.applied) >= target
                };
                if all.iter().all(is_healthy) {
                    return Ok(all);
                }
            }
            self.wait_for_next_poll(deadline, &all).await?;
        }
    }

    /// Puts a new, empty member in the place of one that is down and was removed.
    pub(crate) fn replace(&mut self, index: usize, via: usize) -> anyhow::Result<()> {
        let old = self.data_dir(index);
        self.members_created += 1;
        self.members[index].name = format!("n{}", self.members_created);
        fs::remove_dir_all(&old).with_context(|| old.display().to_string())?;
        let peer = format!("{}:{PEER_PORT}", self.env.network.address(via));
        self.spawn(index, &["--join", &peer])
    }

    /// Runs `synod` with these arguments, and returns what it printed.
    pub(crate) async fn synod(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let mut command = tokio::process::Command::new(&self.env.synod);
        command.args(arguments).stdin(Stdio::null()).env("NO_COLOR", "1");
        let output = command.output().await?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "synod {} failed: {}", arguments.join(" "), stderr.trim());
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Lines of the members' logs that nobody should ever find there.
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

/// A member beside the three. Dropping it kills it.
pub(crate) struct ExtraMember {
    name: String,
    process: Child,
    log: PathBuf,
    /// Where its part of the log begins.
    log_offset: u64,
}

impl ExtraMember {
    /// Waits until it has ended by itself, and returns what it said.
    pub(crate) async fn wait_for_exit(mut self) -> anyhow::Result<String> {
        let deadline = Instant::now() + HEALTHY_TIMEOUT;
        while self.process.try_wait()?.is_none() {
            ensure!(Instant::now() < deadline, "{} goes on, though it must end", self.name);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let output = fs::read(&self.log)?;
        Ok(String::from_utf8_lossy(&output[self.log_offset as usize..]).into_owned())
    }
}

impl Drop for ExtraMember {
    fn drop(&mut self) {
        // It may have ended already, which is as good.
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
            // It may have ended already, which is as good.
            let _ = self.kill(index);
        }
    }
}
