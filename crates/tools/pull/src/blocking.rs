//! Runs the image store's blocking calls from async code.

use anyhow::{Context, Result};

/// Runs `work` on a detached thread. The runtime would wait for its own blocking threads after
/// Ctrl-C.
pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    let thread = std::thread::Builder::new().spawn(move || drop(sender.send(work())));
    thread.context("cannot start a thread")?;
    receiver.await.context("a thread of the image store failed")
}
