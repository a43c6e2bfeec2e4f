//! What the operator sees: how much was written, how fast, and how far the target is behind.

use std::cell::Cell;
use std::time::{Instant, SystemTime};

use synod_operation::Reporter;
use synod_store::Revision;
use tokio::sync::watch;

pub(crate) struct MigrationProgress {
    reporter: Box<dyn Reporter>,
    /// Keys written or deleted.
    written: Cell<u64>,
    /// The source's revisions that are not here yet, while it is followed.
    lag: Cell<Option<u64>>,
    /// Since when the source does not answer.
    unreachable_since: watch::Receiver<Option<SystemTime>>,
    /// When it was shown last, and how many keys there were then.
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
            written: Cell::new(0),
            lag: Cell::new(None),
            unreachable_since,
            last_report,
        }
    }

    /// So many keys more were written.
    pub(crate) fn add_written(&self, keys: usize) {
        self.written.set(self.written.get() + keys as u64);
        self.report();
    }

    pub(crate) fn set_lag(&self, revisions: u64) {
        self.lag.set(Some(revisions));
        self.report();
    }

    /// Says something that stays.
    pub(crate) fn print(&self, line: &str) {
        self.reporter.clear_status();
        self.reporter.message(line);
    }

    /// Everything up to a revision is here; the source has made so many since.
    pub(crate) fn finish(&self, revision: Revision, lag: u64) {
        let keys = self.written.get();
        self.reporter.clear_status();
        self.reporter.success(&format!(
            "everything up to revision {revision} is here; {keys} keys were written"
        ));
        if lag > 0 {
            self.print(&format!(
                "the source is still written to, {lag} times since; with --follow --replace the \
                 target stays in step until you cut over"
            ));
        }
    }

    /// Shows how it stands, unless that was done a moment ago.
    pub(crate) fn report(&self) {
        let (reported_at, _) = self.last_report.get();
        if reported_at.elapsed() >= self.reporter.status_interval() {
            self.report_now();
        }
    }

    pub(crate) fn report_now(&self) {
        let (reported_at, before) = self.last_report.get();
        let (elapsed, written) = (reported_at.elapsed(), self.written.get());
        self.last_report.set((Instant::now(), written));
        let rate =
            (written - before) * 1000 / u64::try_from(elapsed.as_millis()).unwrap_or(1).max(1);
        let suffix = match (*self.unreachable_since.borrow(), self.lag.get()) {
            // How far behind it is, nobody can tell now.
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
