//! Runs the user's command against an app. The command does not outlive this process.

use std::io::IsTerminal;
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, Result};
use futures_util::FutureExt;
use synod_build::group::wait_until_empty;
use synod_operation::Interrupts;
use synod_sys::process::{Process, signal_group};
use synod_sys::signal::Signal;
use synod_term::Terminal;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};

use crate::watchdog::Watchdog;

/// The time between an interrupt and SIGKILL.
const GRACE_PERIOD: Duration = Duration::from_secs(10);

/// Runs `command` to completion. On an interrupt, terminates it and returns `None`.
pub(crate) async fn run(
    mut command: Command,
    watchdog: &Watchdog,
    interrupts: &mut Interrupts,
    terminal: &Terminal,
) -> Result<Option<ExitStatus>> {
    let program = command.as_std().get_program().to_string_lossy().into_owned();
    command.kill_on_drop(true);
    // To read from the terminal, the command must stay in the foreground process group, where it
    // also receives Ctrl-C.
    let has_own_group = !std::io::stdin().is_terminal();
    if has_own_group {
        command.process_group(0);
    }
    let mut sigterm =
        signal(SignalKind::terminate()).context("failed to install a signal handler")?;
    watchdog.register(command.as_std_mut())?;
    let mut child = command.spawn().with_context(|| format!("cannot run {program}"))?;
    let pid = child.id().expect("child is not reaped yet");
    tokio::select! {
        biased;
        () = interrupts.next() => {}
        status = child.wait() => {
            return Ok(Some(status.context("failed to wait for the command")?));
        }
    }
    terminal.info(&format!("stopping {program}; Ctrl-C again kills it"));
    if has_own_group {
        signal_group(pid, Signal::TERM)?;
        watchdog.mark_signaled();
    } else if sigterm.recv().now_or_never().is_some() {
        // Unlike Ctrl-C, SIGTERM reached only this process, so forward it.
        Process::find(pid).map(|process| process.signal(Signal::TERM)).transpose()?;
        watchdog.mark_signaled();
    }
    let exited = async {
        let _ = child.wait().await;
        if has_own_group {
            wait_until_empty(pid).await;
        }
    };
    tokio::select! {
        biased;
        () = interrupts.next() => {}
        () = exited => {}
        () = tokio::time::sleep(GRACE_PERIOD) => {}
    }
    if has_own_group {
        // Also kill the command's remaining descendants.
        signal_group(pid, Signal::KILL)?;
    }
    Ok(None)
}
