//! A daemon that is there and does not answer: it is stopped, or has more to do than it can.
//!
//! The lock of the data directory tells it from one that is gone. Nothing may be done in its place, since it would
//! undo that once it goes on.

use std::io;
use std::time::{Duration, Instant};

use synod_client::ProbeReply;
use synod_datadir::DataDir;
use synod_operation::{DaemonUnresponsiveError, Reporter};
use synod_sys::lock::LockFile;

/// How often to ask again: nothing tells when a daemon begins to answer.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// After so long the user is told what is waited for.
const NOTIFY_AFTER: Duration = Duration::from_secs(1);

/// The wait for a daemon that does not answer: most likely it is about to begin or to end.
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

    /// Waits a little longer, unless it was long enough.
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
