//! Distinguishes a hung data plane from a busy one.
//!
//! A timeout is not enough, because a response can take arbitrarily long on an overloaded machine.
//! But if a response is due and no thread has run or is runnable, the process is stopped or
//! deadlocked.

use std::time::Duration;

use synod_sys::process::{self, Process};
use synod_sys::signal::Signal;
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between checks whether a killed process has exited.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Monitors a process from which a response is due.
pub(super) struct HangDetector {
    process: Option<Process>,
}

impl HangDetector {
    /// Creates a detector. Without a `pid`, it never reports a hang.
    pub(super) fn new(pid: Option<u32>) -> Self {
        Self { process: pid.and_then(Process::find) }
    }

    /// Completes once `polls` consecutive polls find that the process has not run. It counts polls
    /// instead of time, because this process may have been stopped too.
    pub(super) async fn wait_for_hang(&self, polls: u32) {
        let (mut previous, mut idle_polls) = (None, 0);
        while idle_polls < polls {
            sleep(POLL_INTERVAL).await;
            let switches =
                self.process.and_then(|process| process::context_switches_if_idle(process.pid));
            idle_polls =
                if switches.is_some() && switches == previous { idle_polls + 1 } else { 0 };
            previous = switches;
        }
    }

    /// Kills the process and waits until it has released its resources.
    pub(super) async fn kill(&self) {
        let Some(process) = self.process else { return };
        if let Err(error) = process.signal(Signal::KILL) {
            tracing::warn!(%error, "failed to kill the data plane");
            return;
        }
        while process.is_running() {
            sleep(EXIT_POLL_INTERVAL).await;
        }
    }
}
