//! What the operator sees: how much was written, how fast, and how far the target is behind.

use std::cell::Cell;
use std::time::{Instant, SystemTime};

use synod_operation::Reporter;
use synod_store::Revision;
use tokio::sync::watch;

pub(crate) struct Progress {
    reporter: Box<dyn Reporter>,
    /// Keys written or deleted.
    written: Cell<u64>,
    /// The source's revisions that are not here yet, while it is followed.
    lag: Cell<Option<u64>>,
    /// Since when the source does not answer.
    silence: watch::Receiver<Option<SystemTime>>,
    /// When it was shown last, and how many keys there were then.
    shown: Cell<(Instant, u64)>,
}

impl Progress {
    pub(crate) fn new(
        reporter: Box<dyn Reporter>,
        silence: watch::Receiver<Option<SystemTime>>,
    ) -> Self {
        let shown = Cell::new((Instant::now(), 0));
        Self { reporter, written: Cell::new(0), lag: Cell::new(None), silence, shown }
    }

    /// So many keys more were written.
    pub(crate) fn wrote(&self, keys: usize) {
        self.written.set(self.written.get() + keys as u64);
        self.show();
    }

    pub(crate) fn lags(&self, revisions: u64) {
        self.lag.set(Some(revisions));
        self.show();
    }

    /// Says something that stays.
    pub(crate) fn say(&self, line: &str) {
        self.reporter.clear_status();
        self.reporter.message(line);
    }

    /// Everything up to a revision is here; the source has made so many since.
    pub(crate) fn finish(&self, revision: Revision, later: u64) {
        let keys = self.written.get();
        self.reporter.clear_status();
        self.reporter.success(&format!(
            "everything up to revision {revision} is here; {keys} keys were written"
        ));
        if later > 0 {
            self.say(&format!(
                "the source is still written to, {later} times since; with --follow --replace the \
                 target stays in step until you cut over"
            ));
        }
    }

    /// Shows how it stands, unless that was done a moment ago.
    pub(crate) fn show(&self) {
        let (at, _) = self.shown.get();
        if at.elapsed() >= self.reporter.status_interval() {
            self.show_now();
        }
    }

    pub(crate) fn show_now(&self) {
        let (at, before) = self.shown.get();
        let (elapsed, written) = (at.elapsed(), self.written.get());
        self.shown.set((Instant::now(), written));
        let rate =
            (written - before) * 1000 / u64::try_from(elapsed.as_millis()).unwrap_or(1).max(1);
        let stand = match (*self.silence.borrow(), self.lag.get()) {
            // How far behind it is, nobody can tell now.
            (Some(since), _) => {
                format!(", source unreachable since {}", humantime::format_rfc3339_seconds(since))
            }
            (None, Some(lag)) => format!(", {lag} revisions behind"),
            (None, None) => String::new(),
        };
        let line = format!("{written} keys, {rate}/s{stand}");
        self.reporter.status(&line);
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.reporter.clear_status();
    }
}
