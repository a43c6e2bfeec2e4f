//! The interface through which libraries report progress.

use std::time::Duration;

/// Receives the progress messages of a long operation. The command line prints them.
pub trait Reporter: Sync {
    /// Reports a step or a warning.
    fn message(&self, line: &str);

    /// Reports that the operation has succeeded.
    fn success(&self, line: &str);

    /// Reports a line that the build of `service` printed.
    fn build_output(&self, service: &str, line: &str);

    /// Reports the last lines of a failed build. [`Self::build_output`] has received them before.
    fn build_failed(&self, last_lines: &[String]);

    /// Reports the current status, which supersedes the previous one.
    fn status(&self, line: &str);

    /// Withdraws the status. Call this before another message follows it.
    fn clear_status(&self);

    /// Returns how often the receiver wants a new status.
    fn status_interval(&self) -> Duration;
}
