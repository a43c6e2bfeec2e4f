//! A command that runs while an app does, and ends with the command line that started it.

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

/// How long it may take to end when it is cut off.
const GRACE_PERIOD: Duration = Duration::from_secs(10);

/// Runs it to its end. `None` when the user cut it off; it was told so and has ended.
pub(crate) async fn run(
    mut command: Command,
    watchdog: &Watchdog,
    interrupts: &mut Interrupts,
    terminal: &Terminal,
) -> Result<Option<ExitStatus>> {
    let program = command.as_std().get_program().to_string_lossy().into_owned();
    command.kill_on_drop(true);
    // What reads from a terminal must stay in its group, which is also told of Ctrl-C.
    let has_group = !std::io::stdin().is_terminal();
    if has_group {
        command.process_group(0);
    }
    let mut term = signal(SignalKind::terminate()).context("signals cannot be listened for")?;
    watchdog.register(command.as_std_mut())?;
    let mut child = command.spawn().with_context(|| format!("cannot run {program}"))?;
    let pid = child.id().expect("it has not been waited for");
    tokio::select! {
        biased;
        () = interrupts.next() => {}
        status = child.wait() => {
            return Ok(Some(status.context("the command was lost")?));
        }
    }
    terminal.info(&format!("ending {program}; Ctrl-C again kills it"));
    if has_group {
        signal_group(pid, Signal::TERM)?;
        watchdog.mark_signaled();
    } else if term.recv().now_or_never().is_some() {
        // Unlike Ctrl-C this was for the command line alone.
        Process::find(pid).map(|process| process.signal(Signal::TERM)).transpose()?;
        watchdog.mark_signaled();
    }
    let exited = async {
        let _ = child.wait().await;
        if has_group {
            wait_until_empty(pid).await;
        }
    };
    tokio::select! {
        biased;
        () = interrupts.next() => {}
        () = exited => {}
        () = tokio::time::sleep(GRACE_PERIOD) => {}
    }
    if has_group {
        // Also what the command started and has not ended.
        signal_group(pid, Signal::KILL)?;
    }
    Ok(None)
}
