//! Detects a daemon that exists but does not respond, because it is suspended or overloaded.
//!
//! The data directory's lock distinguishes it from one that has exited. Commands must not act in
//! its place, since it would revert their changes when it resumes.

use std::io;
use std::time::{Duration, Instant};

use synod_client::ProbeReply;
use synod_datadir::DataDir;
use synod_operation::{DaemonUnresponsiveError, Reporter};
use synod_sys::lock::LockFile;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The delay before the user is notified of the wait.
const NOTIFY_AFTER: Duration = Duration::from_secs(1);

/// A bounded wait for an unresponsive daemon, which is most likely starting or stopping.
#[derive(Debug)]
pub(super) struct DaemonWait {
    started: Instant,
    timeout: Duration,
    has_notified: bool,
}

impl DaemonWait {
    pub(super) fn new(timeout: Duration) -> Self {
        Self { started: Instant::now(), timeout, has_notified: false }
    }

    /// Sleeps for one poll interval, or returns `error` if the timeout has elapsed.
    pub(super) async fn sleep_or_fail(
        &mut self,
        error: DaemonUnresponsiveError,
        reporter: &dyn Reporter,
    ) -> Result<(), DaemonUnresponsiveError> {
        let waited = self.started.elapsed();
        if waited >= self.timeout {
            return Err(error);
        }
        if waited >= NOTIFY_AFTER && !std::mem::replace(&mut self.has_notified, true) {
            reporter.message(&format!("{}; waiting for it", error.summary()));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        Ok(())
    }
}

/// Returns the daemon that holds the lock but sent no response. It may be starting or stopping.
pub(super) fn detect(
    response: &ProbeReply,
    data_dir: &DataDir,
) -> io::Result<Option<DaemonUnresponsiveError>> {
    match response {
        ProbeReply::NoResponse => {
            Ok(LockFile::holder(&data_dir.lock())?.map(DaemonUnresponsiveError))
        }
        ProbeReply::Daemon { .. } | ProbeReply::Other => Ok(None),
    }
}
