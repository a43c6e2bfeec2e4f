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
const AGAIN: Duration = Duration::from_millis(50);
/// After so long the user is told what is waited for.
const QUIET_MAX: Duration = Duration::from_secs(1);

/// The wait for a daemon that does not answer: most likely it is about to begin or to end.
#[derive(Debug)]
pub(super) struct Wait {
    begun: Instant,
    patience: Duration,
    is_told: bool,
}

impl Wait {
    pub(super) fn new(patience: Duration) -> Self {
        Self { begun: Instant::now(), patience, is_told: false }
    }

    /// Waits a little longer, unless it was long enough.
    pub(super) async fn more(
        &mut self,
        silent: DaemonUnresponsiveError,
        reporter: &dyn Reporter,
    ) -> Result<(), DaemonUnresponsiveError> {
        let waited = self.begun.elapsed();
        if waited >= self.patience {
            return Err(silent);
        }
        if waited >= QUIET_MAX && !std::mem::replace(&mut self.is_told, true) {
            reporter.message(&format!("{}; waiting for it", silent.summary()));
        }
        tokio::time::sleep(AGAIN).await;
        Ok(())
    }
}

/// Returns the daemon that holds the lock but sent no response. It may be starting or stopping.
pub(super) fn detect(
    answer: &ProbeReply,
    data_dir: &DataDir,
) -> io::Result<Option<DaemonUnresponsiveError>> {
    match answer {
        ProbeReply::NoResponse => {
            Ok(LockFile::holder(&data_dir.lock())?.map(DaemonUnresponsiveError))
        }
        ProbeReply::Daemon { .. } | ProbeReply::Other => Ok(None),
    }
}
