//! The signals with which a user asks a command to end.

use anyhow::{Context, Result};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::failure::{Failure, FailureKind};
use crate::reporter::Reporter;

/// Ctrl-C, and the polite signal that ends processes.
pub struct Interrupts {
    int: Signal,
    term: Signal,
    /// One came that nobody has acted on.
    is_pending: bool,
}

impl Interrupts {
    pub fn new() -> Result<Self> {
        let listen = |kind| signal(kind).context("signals cannot be listened for");
        let (int, term) = (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?);
        Ok(Self { int, term, is_pending: false })
    }

    /// What `asked` comes to, which the daemon is asked for. It takes long while the store is away. The first
    /// interrupt meanwhile is kept for what follows, and the second one leaves.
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
        reporter.message("waiting for the daemon's answer; Ctrl-C again leaves");
        tokio::select! {
            biased;
            result = &mut request => {
                self.is_pending = true;
                result
            }
            () = self.next() => {
                let message = "left before the daemon answered: it may still do what it was asked to";
                Err(Failure::new(FailureKind::Interrupted, message).into())
            }
        }
    }

    /// The next one. Cancel safety: none is lost.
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
