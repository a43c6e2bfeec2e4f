//! The first process of a server's or a gateway's container. It runs the daemon as its child, reaps
//! orphans, and stops the member before the container ends.

mod log_relay;

use std::fs::{self, Permissions};
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{env, io};

use anyhow::{Context, Result, bail};
use synod_datadir::{DataDir, start_failure};
use synod_enroll::ServerMember;
use synod_process::runtime;
use synod_sys::poll::{self, PollInterest};
use synod_sys::process::Process;
use synod_sys::reap::{self, ChildExit, ReapOutcome};
use synod_sys::signal::{Signal, SignalPipe};

use log_relay::LogRelay;

const LOG_INTERVAL: Duration = Duration::from_millis(500);
/// The records of the previous container's processes, whose ids now belong to others.
const PROCESS_RECORDS: [&str; 3] = ["cluster/member/run", "proxy", "reload.pid"];

/// Runs this program again with `--daemon`, until it exits. A gateway rejoins, because its
/// address may have changed.
pub fn supervise(data_dir: &DataDir, is_gateway: bool) -> Result<()> {
    let signals = SignalPipe::install(&[Signal::CHLD, Signal::INT, Signal::TERM])?;
    prepare_volume(data_dir, is_gateway)
        .with_context(|| format!("failed to prepare {}", data_dir.path().display()))?;
    let mut logs = LogRelay::new(data_dir.path());
    let child =
        Command::new(env::current_exe()?).args(env::args_os().skip(1)).arg("--daemon").spawn();
    let exit =
        wait_for_exit(child.context("failed to start the daemon")?.id(), &signals, &mut logs)?;
    if let Some(member) = ServerMember::find(data_dir)? {
        synod_task::block_on(&runtime(1, "synod-pod")?, member.stop())?;
    }
    logs.copy_to(&mut io::stderr());
    match exit {
        ChildExit::Code(0) => Ok(()),
        // The daemon has no handler while it waits to join.
        ChildExit::Signal(signal) if signal == Signal::TERM.get() => Ok(()),
        ChildExit::Code(code) => bail!("the daemon exited with code {code}"),
        ChildExit::Signal(signal) => bail!("the daemon was killed by signal {signal}"),
    }
}

fn wait_for_exit(daemon: u32, signals: &SignalPipe, logs: &mut LogRelay) -> io::Result<ChildExit> {
    loop {
        poll::wait(&[PollInterest::read(signals.as_fd())], Some(LOG_INTERVAL))?;
        logs.copy_to(&mut io::stderr());
        if signals.drain()?.iter().any(|signal| *signal != Signal::CHLD)
            && let Some(process) = Process::find(daemon)
        {
            process.signal(Signal::TERM)?;
        }
        while let ReapOutcome::Child(pid, exit) = reap::any()? {
            if pid == daemon {
                return Ok(exit);
            }
        }
    }
}

fn prepare_volume(data_dir: &DataDir, is_gateway: bool) -> Result<()> {
    data_dir.create()?;
    let _lock = start_failure::lock(data_dir)?;
    for name in PROCESS_RECORDS.into_iter().chain(is_gateway.then_some("cluster/node.json")) {
        let path = data_dir.path().join(name);
        if path.is_dir() {
            fs::remove_dir_all(path)?;
        } else if path.exists() {
            fs::remove_file(path)?;
        }
    }
    Ok(restrict_to_owner(data_dir.path())?)
}

/// Withdraws the access that the kubelet gives to the Pod's `fsGroup` when it mounts a volume.
fn restrict_to_owner(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let metadata = fs::symlink_metadata(&path)?;
        let mode = metadata.permissions().mode();
        if mode & 0o020 != 0 && !metadata.is_symlink() {
            fs::set_permissions(&path, Permissions::from_mode(mode & 0o700))?;
        }
        if metadata.is_dir() {
            restrict_to_owner(&path)?;
        }
    }
    Ok(())
}
