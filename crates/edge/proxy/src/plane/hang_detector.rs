//! Tells a data plane that hangs from one that works hard.
//!
//! Time alone can't: on a machine with too much to do an answer may take as long as it likes. But one that owes an
//! answer, whose threads have not run meanwhile and do not want to, won't give it: it was stopped, or its threads
//! wait for each other.

use std::time::Duration;

use synod_sys::process::{self, Process};
use synod_sys::signal::Signal;
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often to look whether one that was killed is gone.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Looks at a process that owes an answer.
pub(super) struct HangDetector {
    process: Option<Process>,
}

impl HangDetector {
    /// Without an id the process never stands still.
    pub(super) fn new(pid: Option<u32>) -> Self {
        Self { process: pid.and_then(Process::find) }
    }

    /// Completes when the process was found so many times in a row to have done nothing since the look before. The
    /// looks count and not the time, in which this process may have been stopped as well.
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

    /// Kills it, and waits until it has let go of what it had.
    pub(super) async fn kill(&self) {
        let Some(process) = self.process else { return };
        if let Err(error) = process.signal(Signal::KILL) {
            tracing::warn!(%error, "the data plane can't be ended");
            return;
        }
        while process.is_running() {
            sleep(EXIT_POLL_INTERVAL).await;
        }
    }
}
