//! Runs `interop/zookeeper/java/LockWorker.java`, whose sessions contend for one Curator lock.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use tokio::process::Child;

use crate::cluster::ProcessCluster;
use crate::consensus::ConsensusProtocol;
use crate::options::TortureArgs;

const WORKERS: &str = "4";
/// These flags shorten the start, and leave the cores to the members.
const JVM_FLAGS: [&str; 3] = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData"];
/// Time for a JVM to start on a busy machine, or for a worker to give up a lost attempt and retry.
const HOLD_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The compiled worker and its libraries.
pub(crate) struct CuratorProgram {
    class_path: String,
}

impl CuratorProgram {
    /// Returns `None` if the run has no Curator lock. Fails if it needs one, and the program is missing.
    pub(crate) fn find(args: &TortureArgs) -> anyhow::Result<Option<Self>> {
        if args.consensus == ConsensusProtocol::Pbft || args.from.is_some() || args.leaks {
            return Ok(None);
        }
        let is_ci = std::env::var_os("CI").is_some_and(|value| value == "true");
        match Self::open(&args.clients.join("zookeeper")) {
            Ok(program) => Ok(Some(program)),
            Err(error) if args.curator || is_ci => Err(error.context("cannot test Curator's lock")),
            Err(error) => {
                eprintln!("SKIPPED: no Curator lock: {error}");
                Ok(None)
            }
        }
    }

    fn open(dir: &Path) -> anyhow::Result<Self> {
        ensure!(
            dir.join("classes/LockWorker.class").exists() && dir.join("lib").exists(),
            "LockWorker or its jars are not in {}; run `interop/install.sh target/clients`",
            dir.display()
        );
        let java = Command::new("java").arg("-version").output();
        ensure!(java.is_ok_and(|java| java.status.success()), "`java` does not run; install a JDK");
        Ok(Self { class_path: format!("{0}/classes:{0}/lib/*", dir.display()) })
    }

    /// Starts the workers, and waits until one has held the lock.
    pub(crate) async fn start(&self, cluster: &ProcessCluster) -> anyhow::Result<CuratorWorkers> {
        let members: Vec<String> =
            (0..cluster.env.member_count).map(|index| cluster.zookeeper_address(index)).collect();
        let (output, log) =
            (cluster.env.dir.join("curator.txt"), cluster.env.dir.join("curator.log"));
        let process = tokio::process::Command::new("java")
            .args(JVM_FLAGS)
            .args(["-cp", &self.class_path, "LockWorker", &members.join(","), WORKERS])
            .stdin(Stdio::piped())
            .stdout(File::create(&output)?)
            .stderr(File::options().create(true).append(true).open(log)?)
            .kill_on_drop(true)
            .spawn();
        let mut workers =
            CuratorWorkers { process: process.context("failed to start java")?, output };
        workers.wait_for_hold().await?;
        Ok(workers)
    }
}

/// A running `LockWorker`. Killed on drop.
pub(crate) struct CuratorWorkers {
    process: Child,
    output: PathBuf,
}

impl CuratorWorkers {
    /// Waits for another hold, which shows that the lock has recovered. Then stops the workers, and
    /// returns their output.
    pub(crate) async fn finish(mut self) -> anyhow::Result<String> {
        self.wait_for_hold().await?;
        // This closes stdin, at whose end the program exits.
        let exit = tokio::time::timeout(HOLD_TIMEOUT, self.process.wait()).await;
        let status = exit.context("timed out waiting for LockWorker to exit")??;
        ensure!(status.success(), "LockWorker exited with {status}; see curator.log");
        Ok(fs::read_to_string(&self.output)?)
    }

    async fn wait_for_hold(&mut self) -> anyhow::Result<()> {
        let count = || fs::read_to_string(&self.output).map(|text| text.matches("live ").count());
        let (before, deadline) = (count()?, Instant::now() + HOLD_TIMEOUT);
        while count()? == before {
            if let Some(status) = self.process.try_wait()? {
                bail!("LockWorker exited with {status}; see curator.log");
            }
            ensure!(
                Instant::now() < deadline,
                "no worker held Curator's lock for {HOLD_TIMEOUT:?} on a healthy cluster; see curator.log"
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}
