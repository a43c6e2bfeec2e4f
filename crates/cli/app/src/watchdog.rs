//! Watchdog process that stops the app if `synod test` is killed or loses its terminal.
//!
//! `synod test` spawns a `synod down` that waits for EOF on a pipe, whose write end only
//! `synod test` holds. The user's command writes its pid to the pipe before it runs. On a clean
//! exit, `synod test` writes a final line that disarms the watchdog.

use std::io::{BufRead, Write};
use std::os::fd::AsFd;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};
use synod_cli_session::CliSession;
use synod_sys::process::{Process, signal_group};
use synod_sys::signal::Signal;

const DISARM_LINE: &str = "done";
const SIGNALED_LINE: &str = "told";

/// A handle to the watchdog process.
pub(crate) struct Watchdog {
    child: Child,
}

impl Watchdog {
    /// Spawns a watchdog that stops `app`.
    pub(crate) fn for_app(session: &CliSession, app: &str) -> Result<Self> {
        Self::spawn(session, "down", &[app.to_owned()])
    }

    /// Spawns a watchdog that runs `synod SUBCOMMAND TARGETS` if this process exits without
    /// disarming it.
    pub(crate) fn spawn(
        session: &CliSession,
        subcommand: &str,
        targets: &[String],
    ) -> Result<Self> {
        let program = std::env::current_exe().context("failed to locate the synod executable")?;
        let mut command = Command::new(program);
        command
            // The watchdog must never take down a cluster's app of the same name.
            .env_remove("SYNOD_CONTEXT")
            .env_remove("SYNOD_ACCESS_TOKEN")
            .args([subcommand, "--when-abandoned", "--data-dir"])
            .arg(session.data_dir.path())
            .args(targets)
            .current_dir("/")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        // The watchdog must outlive the terminal.
        synod_sys::spawn::detach(&mut command);
        let child = command.spawn().context("cannot start the watchdog process")?;
        Ok(Self { child })
    }

    /// Makes `command` report its pid when spawned, so that the watchdog terminates it too.
    pub(crate) fn register(&self, command: &mut Command) -> Result<()> {
        if let Some(stdin) = &self.child.stdin {
            let stdin = stdin
                .as_fd()
                .try_clone_to_owned()
                .context("failed to duplicate the watchdog's pipe")?;
            synod_sys::spawn::report_pid(command, stdin);
        }
        Ok(())
    }

    /// Notifies the watchdog that the command already got SIGTERM. A second one would abort its
    /// cleanup.
    pub(crate) fn mark_signaled(&self) {
        // If the watchdog was killed, continue without it.
        let _ = self.child.stdin.as_ref().map(|mut stdin| writeln!(stdin, "{SIGNALED_LINE}"));
    }

    /// Makes the watchdog exit without acting.
    pub(crate) fn disarm(mut self) {
        // The watchdog may have been killed.
        let _ = self.child.stdin.take().map(|mut stdin| writeln!(stdin, "{DISARM_LINE}"));
        // The watchdog exits immediately, so this does not block for long.
        let _ = self.child.wait();
    }
}

/// Runs in the watchdog. Returns `false` if disarmed. If the parent exits first, terminates the
/// registered command and returns `true`.
pub(crate) fn wait_until_abandoned() -> Result<bool> {
    let mut registered: Option<Process> = None;
    for line in std::io::stdin().lock().lines() {
        let line = line.context("failed to read from the parent process")?;
        if line == DISARM_LINE {
            return Ok(false);
        }
        registered =
            if line == SIGNALED_LINE { None } else { line.parse().ok().and_then(Process::find) };
    }
    if let Some(process) = registered.filter(Process::is_running) {
        // The command leads its own process group, unless it reads from a terminal.
        if !signal_group(process.pid, Signal::TERM)? {
            process.signal(Signal::TERM)?;
        }
    }
    Ok(true)
}
