//! A process that never outlives us.

use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::path::Path;
use std::process::{self, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};

/// What one load may take.
const LOAD_TIMEOUT: Duration = Duration::from_secs(150);
/// What a program may take to be at its port.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// How often a process is looked at that cannot be waited for.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A process, killed when this is dropped.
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
        let process =
            process.with_context(|| format!("{} cannot be started", program.display()))?;
        let mut this = Self { process, first_line: String::new() };
        let output = this.process.stdout.take().context("the output was asked for")?;
        // Its own thread, as a pipe cannot be read with a deadline. It ends with the process.
        let (sender, receiver) = mpsc::channel();
        thread::spawn(move || {
            let mut line = String::new();
            let read = BufReader::new(output).read_line(&mut line);
            // Nobody may be waiting any more.
            let _ = sender.send(read.map(|_| line));
        });
        let line = receiver.recv_timeout(LOAD_TIMEOUT);
        let line = line.with_context(|| format!("{} says nothing", program.display()))??;
        line.trim().clone_into(&mut this.first_line);
        ensure!(!this.first_line.is_empty(), "{} ended without a word", program.display());
        Ok(this)
    }

    /// Starts a server and waits until it takes connections at `address`.
    pub(crate) fn start_and_connect(command: &mut Command, address: &str) -> anyhow::Result<Self> {
        let process = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let process = process.spawn().with_context(|| format!("{command:?} cannot be started"))?;
        let mut this = Self { process, first_line: String::new() };
        let stderr = this.process.stderr.take().context("the errors were asked for")?;
        let errors = thread::spawn(move || {
            // Read on, so that the server never stands before a full pipe; keep the last words.
            BufReader::new(stderr).lines().map_while(Result::ok).last().unwrap_or_default()
        });
        let started = Instant::now();
        while TcpStream::connect(address).is_err() {
            if this.process.try_wait()?.is_some() {
                let last_line = errors.join().unwrap_or_default();
                bail!("{command:?} ended: {last_line}");
            }
            ensure!(started.elapsed() < START_TIMEOUT, "{command:?} is not at {address}");
            thread::sleep(POLL_INTERVAL);
        }
        Ok(this)
    }

    /// The first line that it wrote.
    pub(crate) fn first_line(&self) -> &str {
        &self.first_line
    }

    pub(crate) fn id(&self) -> u32 {
        self.process.id()
    }

    /// Waits until it has ended well.
    pub(crate) fn wait(&mut self) -> anyhow::Result<()> {
        let status = self.exit_status()?;
        ensure!(status.success(), "it ended with {status}");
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
            ensure!(started.elapsed() < LOAD_TIMEOUT, "it does not end");
            thread::sleep(POLL_INTERVAL);
        }
    }
}

impl Drop for ChildGuard {
    fn drop(&mut self) {
        // It may have ended already, which is as good.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
