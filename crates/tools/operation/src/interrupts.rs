//! Handles the signals that interrupt a command.

use anyhow::{Context, Result};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::failure::{Failure, FailureKind};
use crate::reporter::Reporter;

/// Listens for SIGINT and SIGTERM.
pub struct Interrupts {
    int: Signal,
    term: Signal,
    /// Whether a signal was received and not yet handled.
    is_pending: bool,
}

impl Interrupts {
    pub fn new() -> Result<Self> {
        let listen = |kind| signal(kind).context("failed to install signal handlers");
        let (int, term) = (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?);
        Ok(Self { int, term, is_pending: false })
    }

    /// Awaits a daemon request, which can be slow while the store is unavailable. The first
    /// interrupt is deferred to the next call of [`next`](Self::next), and a second one abandons
    /// the request.
    pub async fn defer_during<T>(
        &mut self,
        reporter: &dyn Reporter,
        request: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        tokio::pin!(request);
        tokio::select! {
            biased;
            result = &mut request => return result,
            () = self.next() => {}
        }
        reporter.message("waiting for the daemon's response; press Ctrl-C again to exit");
        tokio::select! {
            biased;
            result = &mut request => {
                self.is_pending = true;
                result
            }
            () = self.next() => {
                let message = "interrupted before the daemon responded; the request may still take effect";
                Err(Failure::new(FailureKind::Interrupted, message).into())
            }
        }
    }

    /// Waits for the next signal. Cancel safety: no signal is lost.
    pub async fn next(&mut self) {
        if std::mem::take(&mut self.is_pending) {
            return;
        }
        tokio::select! {
            _ = self.int.recv() => {}
            _ = self.term.recv() => {}
        }
    }
}
