//! A machine of the run's own: namespaces in which it may change the network and mount disks.
//!
//! They end with the run, however it ends, and so does everything in them: processes, mounts, devices.
//! Root gets them, and on most kernels everybody else, too, as root of a user namespace.

use std::ffi::OsStr;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use anyhow::{Context, bail, ensure};
use tokio::signal::unix::{SignalKind, signal};

/// Tells the program that it runs within.
const SANDBOX_ENV: &str = "SYNOD_TORTURE_MACHINE";

pub(crate) const INTERRUPTED: u8 = 130;

const NAMESPACES: [&str; 6] =
    ["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"];

/// Starts this program anew on a machine of its own, and returns only if that can't be had. Then the
/// run takes place on the real one, without the faults that need root.
pub(crate) fn enter() -> anyhow::Result<bool> {
    if std::env::var_os(SANDBOX_ENV).is_some() {
        prepare()?;
        return Ok(true);
    }
    let program = std::env::current_exe().context("this program has a path")?;
    for extra_args in [&[][..], &["--map-root-user"]] {
        let unshare = || {
            let mut command = Command::new("unshare");
            command.args(NAMESPACES).args(extra_args);
            command
        };
        let probe =
            unshare().arg("ip").arg("link").stdout(Stdio::null()).stderr(Stdio::null()).status();
        if probe.is_ok_and(|status| status.success()) {
            let arguments = std::env::args_os().skip(1);
            let error =
                unshare().arg("--").arg(program).args(arguments).env(SANDBOX_ENV, "1").exec();
            bail!("this program can't be started anew: {error}");
        }
    }
    Ok(false)
}

/// The first process of a machine gets only the signals that it handles. Ctrl-C is to end it, and with it all others.
pub(crate) fn exit_on_interrupt() -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut interrupts = runtime.block_on(async { signal(SignalKind::interrupt()) })?;
    std::thread::spawn(move || {
        runtime.block_on(interrupts.recv());
        std::process::exit(INTERRUPTED.into())
    });
    Ok(())
}

/// `ip netns` keeps names in `/run`; ours are nobody else's business.
fn prepare() -> anyhow::Result<()> {
    run("mount", ["-t", "tmpfs", "tmpfs", "/run"])?;
    run("ip", ["link", "set", "lo", "up"])
}

/// Runs a tool that must succeed.
pub(crate) fn run(
    tool: &str,
    arguments: impl IntoIterator<Item = impl AsRef<OsStr>>,
) -> anyhow::Result<()> {
    let mut command = Command::new(tool);
    let output = command.args(arguments).stdin(Stdio::null()).output();
    let output = output.with_context(|| format!("{tool} can't be run"))?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?} failed: {}", stderr.trim());
    Ok(())
}
