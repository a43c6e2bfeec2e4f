//! A child process that is killed on drop.

use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::path::Path;
use std::process::{self, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};

/// The timeout for one run of a load generator.
const LOAD_TIMEOUT: Duration = Duration::from_secs(150);
/// The timeout for a server to start listening.
const START_TIMEOUT: Duration = Duration::from_secs(20);

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Kills its process on drop.
pub(crate) struct ChildGuard {
    process: process::Child,
    first_line: String,
}

impl ChildGuard {
    pub(crate) fn start(command: &mut Command) -> anyhow::Result<Self> {
        let process = command.stdin(Stdio::null()).spawn();
        let process = process.with_context(|| format!("failed to start {command:?}"))?;
        Ok(Self { process, first_line: String::new() })
    }

    /// Starts `program` and waits for its first line of output.
    pub(crate) fn start_and_read(program: &Path, args: &[&str]) -> anyhow::Result<Self> {
        let mut command = Command::new(program);
        let process = command.args(args).stdin(Stdio::null()).stdout(Stdio::piped()).spawn();
        let process = process.with_context(|| format!("failed to start {}", program.display()))?;
        let mut this = Self { process, first_line: String::new() };
        let output = this.process.stdout.take().context("stdout is not piped")?;
        // Pipe reads have no timeout, so read in a thread. The thread exits when the process does.
        let (sender, receiver) = mpsc::channel();
        thread::spawn(move || {
            let mut line = String::new();
            let read = BufReader::new(output).read_line(&mut line);
            // The receiver may have timed out.
            let _ = sender.send(read.map(|_| line));
        });
        let line = receiver.recv_timeout(LOAD_TIMEOUT);
        let line = line.with_context(|| {
            format!("timed out waiting for output from {}", program.display())
        })??;
        line.trim().clone_into(&mut this.first_line);
        ensure!(!this.first_line.is_empty(), "{} exited without output", program.display());
        Ok(this)
    }

    /// Starts a server and waits until it accepts connections at `address`.
    pub(crate) fn start_and_connect(command: &mut Command, address: &str) -> anyhow::Result<Self> {
        let process = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let process = process.spawn().with_context(|| format!("failed to start {command:?}"))?;
        let mut this = Self { process, first_line: String::new() };
        let stderr = this.process.stderr.take().context("stderr is not piped")?;
        let errors = thread::spawn(move || {
            // Drain stderr so that the server never blocks on a full pipe, and keep the last line.
            BufReader::new(stderr).lines().map_while(Result::ok).last().unwrap_or_default()
        });
        let started = Instant::now();
        while TcpStream::connect(address).is_err() {
            if this.process.try_wait()?.is_some() {
                let last_line = errors.join().unwrap_or_default();
                bail!("{command:?} exited: {last_line}");
            }
            ensure!(started.elapsed() < START_TIMEOUT, "{command:?} is not listening on {address}");
            thread::sleep(POLL_INTERVAL);
        }
        Ok(this)
    }

    pub(crate) fn first_line(&self) -> &str {
        &self.first_line
    }

    pub(crate) fn id(&self) -> u32 {
        self.process.id()
    }

    /// Waits for the process to exit, and fails unless it succeeded.
    pub(crate) fn wait(&mut self) -> anyhow::Result<()> {
        let status = self.exit_status()?;
        ensure!(status.success(), "the process failed with {status}");
        Ok(())
    }

    /// Sends SIGINT, and waits until the process has exited.
    pub(crate) fn interrupt(&mut self) -> anyhow::Result<ExitStatus> {
        kill_process(Pid::from_child(&self.process), Signal::INT)?;
        self.exit_status()
    }

    fn exit_status(&mut self) -> anyhow::Result<ExitStatus> {
        let started = Instant::now();
        loop {
            if let Some(status) = self.process.try_wait()? {
                return Ok(status);
            }
            ensure!(started.elapsed() < LOAD_TIMEOUT, "timed out waiting for the process to exit");
            thread::sleep(POLL_INTERVAL);
        }
    }
}

impl Drop for ChildGuard {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
