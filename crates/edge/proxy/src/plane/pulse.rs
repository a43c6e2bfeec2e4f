//! Tells a data plane that hangs from one that works hard.
//!
//! Time alone can't: on a machine with too much to do an answer may take as long as it likes. But one that owes an
//! answer, whose threads have not run meanwhile and do not want to, won't give it: it was stopped, or its threads
//! wait for each other.

use std::time::Duration;

use synod_sys::process::{self, Process};
use synod_sys::signal::Signal;
use tokio::time::sleep;

const LOOK: Duration = Duration::from_secs(1);
/// How often to look whether one that was killed is gone.
const GONE_LOOK: Duration = Duration::from_millis(1);

/// Looks at a process that owes an answer.
pub(super) struct Pulse {
    process: Option<Process>,
}

impl Pulse {
    /// Without an id the process never stands still.
    pub(super) fn new(pid: Option<u32>) -> Self {
        Self { process: pid.and_then(Process::find) }
    }

    /// Completes when the process was found so many times in a row to have done nothing since the look before. The
    /// looks count and not the time, in which this process may have been stopped as well.
    pub(super) async fn stands_still(&self, looks: u32) {
        let (mut before, mut still) = (None, 0);
        while still < looks {
            sleep(LOOK).await;
            let turns =
                self.process.and_then(|process| process::context_switches_if_idle(process.pid));
            still = if turns.is_some() && turns == before { still + 1 } else { 0 };
            before = turns;
        }
    }

    /// Kills it, and waits until it has let go of what it had.
    pub(super) async fn end(&self) {
        let Some(process) = self.process else { return };
        if let Err(error) = process.signal(Signal::KILL) {
            tracing::warn!(%error, "the data plane can't be ended");
            return;
        }
        while process.is_running() {
            sleep(GONE_LOOK).await;
        }
    }
}
