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
use crate::consensus::Consensus;
use crate::disk::Disk;
use crate::network::Network;
use crate::parties::{Founder, Parties};
use crate::wall_clock::WallClocks;

/// What a member may take to come up, and a cluster to be well after all faults are over. On a busy
/// machine an election takes seconds.
const WELL_MAX: Duration = Duration::from_secs(60);
/// What a member may take to end when it is asked to.
const STOP_MAX: Duration = Duration::from_secs(30);
/// How often something is looked at that can't be waited for.
const LOOK_EVERY: Duration = Duration::from_millis(50);

const CLIENT: u16 = 2379;
const PEER: u16 = 2380;
const NATIVE: u16 = 7979;
/// Of members beside the three, what is added to these.
const BESIDE: u16 = 1000;

/// What the members run on.
pub(crate) struct Ground {
    pub(crate) synod: PathBuf,
    pub(crate) consensus: Consensus,
    /// How many members there are.
    pub(crate) places: usize,
    pub(crate) folder: PathBuf,
    pub(crate) network: Network,
    pub(crate) clocks: Option<WallClocks>,
    /// The disk of the member in the last place.
    pub(crate) disk: Option<Disk>,
}

/// The members. Dropping them kills them.
pub(crate) struct Cluster {
    pub(crate) ground: Ground,
    members: Vec<Member>,
    /// `None` under Raft.
    parties: Option<Parties>,
    /// Members that there have ever been.
    count: usize,
}

struct Member {
    name: String,
    process: Option<Child>,
}

impl Cluster {
    /// Starts the members of a new cluster, and waits until they are one.
    pub(crate) async fn start(ground: Ground) -> anyhow::Result<Self> {
        let member = |place| Member { name: format!("n{}", place + 1), process: None };
        let members: Vec<Member> = (0..ground.places).map(member).collect();
        let mut cluster = Self { count: ground.places, ground, members, parties: None };
        match cluster.ground.consensus {
            Consensus::Pbft => cluster.found_pbft()?,
            Consensus::Raft => cluster.found_raft()?,
        }
        cluster.wait_until_well().await?;
        Ok(cluster)
    }

    fn found_raft(&mut self) -> anyhow::Result<()> {
        let pair = |place| format!("{}={}", self.name(place), self.peer_url(place));
        let pairs = (0..self.ground.places).map(pair).collect::<Vec<_>>().join(",");
        (0..self.ground.places).try_for_each(|at| self.spawn(at, &["--initial-cluster", &pairs]))
    }

    fn found_pbft(&mut self) -> anyhow::Result<()> {
        let founder = |place| Founder {
            name: self.name(place).to_owned(),
            peer: format!("{}:{PEER}", self.ground.network.address(place)),
            native: self.native(place),
        };
        let founders = (0..self.ground.places).map(founder).collect();
        self.parties = Some(Parties::found(&self.ground.folder, founders)?);
        (0..self.ground.places).try_for_each(|place| self.spawn(place, &[]))
    }

    pub(crate) fn parties(&self) -> Option<&Parties> {
        self.parties.as_ref()
    }

    pub(crate) fn name(&self, place: usize) -> &str {
        &self.members[place].name
    }

    /// Where clients reach each member: over the etcd API, and natively.
    pub(crate) fn addresses(&self) -> Vec<(String, String)> {
        let address = |place| self.ground.network.address(place);
        (0..self.ground.places)
            .map(|at| (format!("{}:{CLIENT}", address(at)), self.native(at)))
            .collect()
    }

    fn native(&self, place: usize) -> String {
        format!("{}:{NATIVE}", self.ground.network.address(place))
    }

    pub(crate) fn peer_url(&self, place: usize) -> String {
        format!("http://{}:{PEER}", self.ground.network.address(place))
    }

    /// Where a member keeps its data.
    pub(crate) fn data_dir(&self, place: usize) -> PathBuf {
        let folder = match &self.ground.disk {
            Some(disk) if place + 1 == self.ground.places => &disk.root,
            _ => &self.ground.folder,
        };
        folder.join(&self.members[place].name)
    }

    fn log(&self, place: usize) -> PathBuf {
        self.log_of(&self.members[place].name)
    }

    fn log_of(&self, name: &str) -> PathBuf {
        self.ground.folder.join(format!("{name}.log"))
    }

    /// Starts a member that was there before.
    pub(crate) fn restart(&mut self, place: usize) -> anyhow::Result<()> {
        self.spawn(place, &[])
    }

    /// Restarts all members as an upgrade does it, each when the last is well.
    pub(crate) async fn restart_in_turn(&mut self) -> anyhow::Result<()> {
        for place in 0..self.ground.places {
            self.stop(place).await?;
            self.restart(place)?;
            self.wait_until_well().await?;
        }
        Ok(())
    }

    fn spawn(&mut self, place: usize, more: &[&str]) -> anyhow::Result<()> {
        let (name, data_dir) = (&self.members[place].name, self.data_dir(place));
        let process = self.run(place, name, &data_dir, 0, more)?;
        self.members[place].process = Some(process);
        Ok(())
    }

    /// Runs a member beside the three, at other ports of a place.
    pub(crate) fn visit(
        &self,
        place: usize,
        name: &str,
        data_dir: &Path,
        more: &[&str],
    ) -> anyhow::Result<Visitor> {
        let log = self.log_of(name);
        let begun = fs::metadata(&log).map_or(0, |log| log.len());
        let process = self.run(place, name, data_dir, BESIDE, more)?;
        Ok(Visitor { name: name.to_owned(), process, log, begun })
    }

    fn run(
        &self,
        place: usize,
        name: &str,
        data_dir: &Path,
        ports: u16,
        more: &[&str],
    ) -> anyhow::Result<Child> {
        let address = self.ground.network.address(place);
        let log = File::options().create(true).append(true).open(self.log_of(name))?;
        let mut command = self.ground.network.command(place, &self.ground.synod);
        command.arg("--data-dir").arg(data_dir).args(["server", "--insecure-listen"]);
        match &self.parties {
            Some(parties) => parties.introduce(name, &mut command),
            None => _ = command.args(["--name", name]),
        }
        for (flag, port) in
            [("--listen-client", CLIENT), ("--listen-peer", PEER), ("--listen-native", NATIVE)]
        {
            command.args([flag, &format!("{address}:{}", port + ports)]);
        }
        if let Some(clocks) = &self.ground.clocks {
            clocks.wind(place, &mut command)?;
        }
        // A group of its own: signals for the run are not for the members, and a kernel that finds a
        // stopped process in a group without a parent hangs it up.
        command.args(more).process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        command.spawn().with_context(|| format!("{command:?} can't be started"))
    }

    /// Sends a signal to a member that runs.
    pub(crate) fn signal(&self, place: usize, signal: Signal) -> anyhow::Result<()> {
        if let Some(process) = &self.members[place].process {
            kill_process(Pid::from_child(process), signal)?;
        }
        Ok(())
    }

    /// Ends a member in the midst of whatever it does.
    pub(crate) fn kill(&mut self, place: usize) -> anyhow::Result<()> {
        if let Some(mut process) = self.members[place].process.take() {
            process.kill()?;
            process.wait()?;
        }
        Ok(())
    }

    /// Asks a member to end, and waits until it has. One whose disk fails may be ending already, with the
    /// reason as its last word.
    pub(crate) async fn stop(&mut self, place: usize) -> anyhow::Result<()> {
        self.signal(place, Signal::TERM)?;
        let name = self.members[place].name.clone();
        let Some(process) = &mut self.members[place].process else { return Ok(()) };
        let give_up = Instant::now() + STOP_MAX;
        let status = loop {
            if let Some(status) = process.try_wait()? {
                break status;
            }
            ensure!(Instant::now() < give_up, "{name} does not end within {STOP_MAX:?}");
            tokio::time::sleep(LOOK_EVERY).await;
        };
        let last = self.last_word(place)?;
        let has_failed_disk = self.ground.disk.is_some() && last.contains("sync failed");
        ensure!(
            status.success() || has_failed_disk,
            "{name} was asked to end and did so with {status}: {last}"
        );
        self.members[place].process = None;
        Ok(())
    }

    fn last_word(&self, place: usize) -> anyhow::Result<String> {
        let log = fs::read_to_string(self.log(place))?;
        Ok(log.lines().last().unwrap_or_default().to_owned())
    }

    /// The process of a member that runs.
    pub(crate) fn pid(&self, place: usize) -> Option<u32> {
        self.members[place].process.as_ref().map(Child::id)
    }

    /// Members that have ended by themselves, with what they said last.
    pub(crate) fn ended(&mut self) -> anyhow::Result<Vec<(usize, String)>> {
        let mut ended = Vec::new();
        for place in 0..self.ground.places {
            let Some(process) = &mut self.members[place].process else { continue };
            if let Some(status) = process.try_wait()? {
                self.members[place].process = None;
                let last = self.last_word(place)?;
                ended.push((place, format!("{} ended with {status}: {last}", self.name(place))));
            }
        }
        Ok(ended)
    }

    /// A client of one member alone.
    async fn port(&self, place: usize) -> Option<RemoteStore> {
        let patience = Duration::from_millis(800);
        let options =
            RemoteOptions { timeout: patience, ..RemoteOptions::new([self.native(place)]) };
        RemoteStore::connect(options).await.ok()
    }

    /// How a member stands, if it says so.
    pub(crate) async fn status(&self, place: usize) -> Option<MemberStatus> {
        self.members[place].process.as_ref()?;
        let port = self.port(place).await?;
        tokio::time::timeout(Duration::from_secs(1), port.status()).await.ok()?.ok()
    }

    /// The place of the member that leads.
    pub(crate) async fn leader(&self) -> Option<usize> {
        if let Some(parties) = &self.parties {
            return parties.primary().await;
        }
        for place in 0..self.ground.places {
            if let Some(status) = self.status(place).await
                && status.leader == Some(status.id)
            {
                return Some(place);
            }
        }
        None
    }

    /// Ends all faults of the ground, and starts who is down.
    pub(crate) fn heal(&mut self) -> anyhow::Result<()> {
        self.ground.network.mend()?;
        if let Some(disk) = &self.ground.disk {
            disk.free()?;
        }
        for place in 0..self.ground.places {
            match self.members[place].process {
                Some(_) => self.signal(place, Signal::CONT)?,
                None => self.restart(place)?,
            }
        }
        Ok(())
    }

    /// Waits until every member votes, and has applied what was committed when all of them had a say.
    pub(crate) async fn wait_until_well(&mut self) -> anyhow::Result<()> {
        match self.ground.consensus {
            Consensus::Pbft => self.wait_for_pbft().await,
            Consensus::Raft => self.wait_for_raft().await.map(drop),
        }
    }

    async fn wait_for_pbft(&mut self) -> anyhow::Result<()> {
        let give_up = Instant::now() + WELL_MAX;
        let mut goal = None;
        loop {
            let all = self.parties().expect("it runs PBFT").survey().await.members;
            let voters = all.iter().flat_map(|(_, overview)| overview).filter(|it| it.is_voter);
            let executed: Vec<_> = voters.map(|overview| overview.status.executed).collect();
            if executed.len() == all.len() && self.serves_etcd().await {
                let goal = *goal.get_or_insert(executed.iter().copied().max());
                if executed.into_iter().min() >= goal {
                    return Ok(());
                }
            }
            self.look_again(give_up, &all).await?;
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
    async fn look_again(&mut self, give_up: Instant, seen: &impl Debug) -> anyhow::Result<()> {
        if let [(_, told), ..] = &self.ended()?[..] {
            bail!("{told}");
        }
        ensure!(
            Instant::now() < give_up,
            "{WELL_MAX:?} after all faults ended the members are not well yet: {seen:#?}"
        );
        tokio::time::sleep(LOOK_EVERY).await;
        Ok(())
    }

    /// Waits until Raft's members are well, and returns how the members stand.
    pub(crate) async fn wait_for_raft(&mut self) -> anyhow::Result<Vec<MemberStatus>> {
        let give_up = Instant::now() + WELL_MAX;
        let mut goal = None;
        loop {
            let mut all = Vec::new();
            for place in 0..self.ground.places {
                all.extend(self.status(place).await);
            }
            if all.len() == self.ground.places {
                let newest = all.iter().map(|status| status.committed).max();
                let goal = *goal.get_or_insert(newest);
                let is_well = |status: &MemberStatus| {
                    !status.is_learner && status.leader.is_some() && Some(status.applied) >= goal
                };
                if all.iter().all(is_well) {
                    return Ok(all);
                }
            }
            self.look_again(give_up, &all).await?;
        }
    }

    /// Puts a new, empty member in the place of one that is down and was removed.
    pub(crate) fn replace(&mut self, place: usize, by: usize) -> anyhow::Result<()> {
        let old = self.data_dir(place);
        self.count += 1;
        self.members[place].name = format!("n{}", self.count);
        fs::remove_dir_all(&old).with_context(|| old.display().to_string())?;
        let peer = format!("{}:{PEER}", self.ground.network.address(by));
        self.spawn(place, &["--join", &peer])
    }

    /// Runs `synod` with these arguments, and returns what it printed.
    pub(crate) async fn synod(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let mut command = tokio::process::Command::new(&self.ground.synod);
        command.args(arguments).stdin(Stdio::null()).env("NO_COLOR", "1");
        let ran = command.output().await?;
        let said = String::from_utf8_lossy(&ran.stderr);
        ensure!(ran.status.success(), "synod {} failed: {}", arguments.join(" "), said.trim());
        Ok(String::from_utf8_lossy(&ran.stdout).into_owned())
    }

    /// Lines of the members' logs that nobody should ever find there.
    pub(crate) fn panics(&self) -> anyhow::Result<Vec<String>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.ground.folder)? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == "log") {
                let log = String::from_utf8_lossy(&fs::read(&path)?).into_owned();
                let lines = log.lines().filter(|line| line.contains("panicked at"));
                found.extend(lines.map(|line| format!("{}: {line}", file_name(&path))));
            }
        }
        Ok(found)
    }
}

/// A member beside the three. Dropping it kills it.
pub(crate) struct Visitor {
    name: String,
    process: Child,
    log: PathBuf,
    /// Where its part of the log begins.
    begun: u64,
}

impl Visitor {
    /// Waits until it has ended by itself, and returns what it said.
    pub(crate) async fn ended(mut self) -> anyhow::Result<String> {
        let give_up = Instant::now() + WELL_MAX;
        while self.process.try_wait()?.is_none() {
            ensure!(Instant::now() < give_up, "{} goes on, though it must end", self.name);
            tokio::time::sleep(LOOK_EVERY).await;
        }
        let told = fs::read(&self.log)?;
        Ok(String::from_utf8_lossy(&told[self.begun as usize..]).into_owned())
    }
}

impl Drop for Visitor {
    fn drop(&mut self) {
        // It may have ended already, which is as good.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for place in 0..self.ground.places {
            // It may have ended already, which is as good.
            let _ = self.kill(place);
        }
    }
}
