//! What ends a test whose command line is gone: killed, or lost with its terminal.
//!
//! `synod test` starts a `synod down` that waits for the end of its standard input. Only the command line
//! holds the other end. The process that it runs writes its id there before it does anything else, and the
//! command line itself writes last that nothing is left to do.

use std::io::{BufRead, Write};
use std::os::fd::AsFd;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};
use synod_cli_session::CliSession;
use synod_sys::process::{Process, signal_group};
use synod_sys::signal::Signal;

const DISARM: &str = "done";
const SIGNALED: &str = "told";

/// The process that waits, as the command line has it.
pub(crate) struct Watchdog {
    child: Child,
}

impl Watchdog {
    /// Starts the process that will take the app down.
    pub(crate) fn for_app(session: &CliSession, app: &str) -> Result<Self> {
        Self::spawn(session, "down", &[app.to_owned()])
    }

    /// Starts a process that runs `synod VERB TARGETS` if this one exits without dismissing it.
    pub(crate) fn spawn(
        session: &CliSession,
        subcommand: &str,
        targets: &[String],
    ) -> Result<Self> {
        let program = std::env::current_exe().context("the path of this program is not known")?;
        let mut command = Command::new(program);
        command
            .args([subcommand, "--when-abandoned", "--data-dir"])
            .arg(session.data_dir.path())
            .args(targets)
            .current_dir("/")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        // The terminal may end, and it must not.
        synod_sys::spawn::detach(&mut command);
        let child = command.spawn().context("cannot start the watchdog process")?;
        Ok(Self { child })
    }

    /// Leaves it what `command` will start: that is to end, too.
    pub(crate) fn register(&self, command: &mut Command) -> Result<()> {
        if let Some(stdin) = &self.child.stdin {
            let stdin = stdin.as_fd().try_clone_to_owned().context("no descriptor is left")?;
            synod_sys::spawn::report_pid(command, stdin);
        }
        Ok(())
    }

    /// Tells it that the process has got its TERM. A second one would cut its clean-up short.
    pub(crate) fn mark_signaled(&self) {
        // If somebody killed it, the test goes on without.
        let _ = self.child.stdin.as_ref().map(|mut stdin| writeln!(stdin, "{SIGNALED}"));
    }

    /// Tells it that everything has ended.
    pub(crate) fn disarm(mut self) {
        // If somebody killed it, the test went on without.
        let _ = self.child.stdin.take().map(|mut stdin| writeln!(stdin, "{DISARM}"));
        // It has nothing to do but to end.
        let _ = self.child.wait();
    }
}

/// Waits for the end of the command line. Whether it left the app behind.
pub(crate) fn wait_until_abandoned() -> Result<bool> {
    let mut registered: Option<Process> = None;
    for line in std::io::stdin().lock().lines() {
        let line = line.context("the command line cannot be listened to")?;
        if line == DISARM {
            return Ok(false);
        }
        registered =
            if line == SIGNALED { None } else { line.parse().ok().and_then(Process::find) };
    }
    if let Some(process) = registered.filter(Process::is_running) {
        // It leads a group, unless it shares that of a terminal.
        if !signal_group(process.pid, Signal::TERM)? {
            process.signal(Signal::TERM)?;
        }
    }
    Ok(true)
}
