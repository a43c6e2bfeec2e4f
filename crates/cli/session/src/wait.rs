//! The `--wait` and `--no-wait` flags.

use std::time::Duration;

use clap::Args;

use crate::deadline::CommandDeadline;

const DEFAULT_WAIT: Duration = Duration::from_secs(120);

#[derive(Debug, Args)]
pub struct WaitArgs {
    /// The time to wait for completion; after that the command exits with 5 and the operation
    /// continues [default: 2m]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    wait: Option<Duration>,

    /// Return immediately, without waiting for completion
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
}

impl WaitArgs {
    /// Returns a deadline that starts now, or `None` with `--no-wait`.
    pub fn deadline(&self) -> Option<CommandDeadline> {
        (!self.no_wait).then(|| CommandDeadline::with_default(self.wait, DEFAULT_WAIT))
    }

    /// Returns `None` with `--no-wait`.
    pub fn timeout(&self) -> Option<Duration> {
        (!self.no_wait).then_some(self.wait.unwrap_or(DEFAULT_WAIT))
    }
}
