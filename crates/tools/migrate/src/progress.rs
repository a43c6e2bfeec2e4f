//! Reports the number of keys written, the write rate and the target's lag.

use std::cell::Cell;
use std::time::{Instant, SystemTime};

use synod_operation::Reporter;
use synod_store::Revision;
use tokio::sync::watch;

pub(crate) struct MigrationProgress {
    reporter: Box<dyn Reporter>,
    /// Keys written or deleted.
    keys_written: Cell<u64>,
    /// Source revisions that the target lacks. Set only while following.
    lag: Cell<Option<u64>>,
    /// The time at which the source stopped responding.
    unreachable_since: watch::Receiver<Option<SystemTime>>,
    /// The time and key count of the last status line.
    last_report: Cell<(Instant, u64)>,
}

impl MigrationProgress {
    pub(crate) fn new(
        reporter: Box<dyn Reporter>,
        unreachable_since: watch::Receiver<Option<SystemTime>>,
    ) -> Self {
        let last_report = Cell::new((Instant::now(), 0));
        Self {
            reporter,
            keys_written: Cell::new(0),
            lag: Cell::new(None),
            unreachable_since,
            last_report,
        }
    }

    pub(crate) fn add_written(&self, keys: usize) {
        self.keys_written.set(self.keys_written.get() + keys as u64);
        self.report();
    }

    pub(crate) fn set_lag(&self, revisions: u64) {
        self.lag.set(Some(revisions));
        self.report();
    }

    /// Prints a permanent line.
    pub(crate) fn print(&self, line: &str) {
        self.reporter.clear_status();
        self.reporter.message(line);
    }

    /// Reports that everything up to `revision` was copied, and warns if the source has `lag` newer
    /// revisions.
    pub(crate) fn finish(&self, revision: Revision, lag: u64) {
        let keys = self.keys_written.get();
        self.reporter.clear_status();
        self.reporter.success(&format!(
            "everything up to revision {revision} was copied; {keys} keys were written"
        ));
        if lag > 0 {
            self.print(&format!(
                "the source is still being written to ({lag} newer revisions); with --follow \
                 --replace the target stays in sync until you cut over"
            ));
        }
    }

    /// Updates the status line, at most once per status interval.
    pub(crate) fn report(&self) {
        let (reported_at, _) = self.last_report.get();
        if reported_at.elapsed() >= self.reporter.status_interval() {
            self.report_now();
        }
    }

    pub(crate) fn report_now(&self) {
        let (reported_at, previously_written) = self.last_report.get();
        let (elapsed, written) = (reported_at.elapsed(), self.keys_written.get());
        self.last_report.set((Instant::now(), written));
        let rate = (written - previously_written) * 1000
            / u64::try_from(elapsed.as_millis()).unwrap_or(1).max(1);
        let suffix = match (*self.unreachable_since.borrow(), self.lag.get()) {
            // The lag is unknown while the source is unreachable.
            (Some(since), _) => {
                format!(", source unreachable since {}", humantime::format_rfc3339_seconds(since))
            }
            (None, Some(lag)) => format!(", {lag} revisions behind"),
            (None, None) => String::new(),
        };
        let line = format!("{written} keys, {rate}/s{suffix}");
        self.reporter.status(&line);
    }
}

impl Drop for MigrationProgress {
    fn drop(&mut self) {
        self.reporter.clear_status();
    }
}
