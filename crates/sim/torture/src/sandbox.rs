//! Linux namespaces in which the run may change the network and mount disks.
//!
//! However the run exits, the namespaces are destroyed with their processes, mounts and devices.
//! Creating them needs root or, on most kernels, a user namespace.

use std::ffi::OsStr;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use anyhow::{Context, bail, ensure};
use tokio::signal::unix::{SignalKind, signal};

/// Environment variable that is set inside the sandbox.
const SANDBOX_ENV: &str = "SYNOD_TORTURE_MACHINE";

pub(crate) const INTERRUPTED_EXIT_CODE: u8 = 130;

const UNSHARE_ARGS: [&str; 6] =
    ["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"];

/// Re-executes this program in a sandbox, where the same call returns `true`. Returns `false` if
/// namespaces are unavailable; the run then uses the host and skips faults that need root.
pub(crate) fn enter() -> anyhow::Result<bool> {
    if std::env::var_os(SANDBOX_ENV).is_some() {
        prepare()?;
        return Ok(true);
    }
    let program = std::env::current_exe().context("failed to locate the current executable")?;
    for extra_args in [&[][..], &["--map-root-user"]] {
        let unshare = || {
            let mut command = Command::new("unshare");
            command.args(UNSHARE_ARGS).args(extra_args);
            command
        };
        let probe =
            unshare().arg("ip").arg("link").stdout(Stdio::null()).stderr(Stdio::null()).status();
        if probe.is_ok_and(|status| status.success()) {
            let arguments = std::env::args_os().skip(1);
            let error =
                unshare().arg("--").arg(program).args(arguments).env(SANDBOX_ENV, "1").exec();
            bail!("failed to re-execute in a sandbox: {error}");
        }
    }
    Ok(false)
}

/// Exits on Ctrl-C, which kills the whole sandbox. PID 1 of a namespace receives only the signals
/// that it handles.
pub(crate) fn exit_on_interrupt() -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut interrupts = runtime.block_on(async { signal(SignalKind::interrupt()) })?;
    std::thread::spawn(move || {
        runtime.block_on(interrupts.recv());
        std::process::exit(INTERRUPTED_EXIT_CODE.into())
    });
    Ok(())
}

/// Brings up loopback and mounts a private `/run`, where `ip netns` stores its names.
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
    let output = output.with_context(|| format!("failed to run {tool}"))?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?} failed: {}", stderr.trim());
    Ok(())
}
