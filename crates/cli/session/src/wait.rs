//! The `--wait` and `--no-wait` flags.

use std::time::Duration;

use clap::Args;

use crate::deadline::CommandDeadline;

#[derive(Debug, Args)]
pub struct WaitArgs {
    /// The time to wait for completion; after that the command exits with 5 and the operation
    /// continues
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = humantime::parse_duration)]
    wait: Duration,

    /// Return immediately, without waiting for completion
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
}

impl WaitArgs {
    /// Returns a deadline that starts now, or `None` with `--no-wait`.
    pub fn deadline(&self) -> Option<CommandDeadline> {
        self.timeout().map(CommandDeadline::new)
    }

    /// Returns `None` with `--no-wait`.
    pub fn timeout(&self) -> Option<Duration> {
        (!self.no_wait).then_some(self.wait)
    }
}
