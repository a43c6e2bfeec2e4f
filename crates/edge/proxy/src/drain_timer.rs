//! Closes streaming responses when their endpoint drains, so that the instance can exit.
//!
//! Many servers wait for open connections at shutdown, and an event stream never ends. Its client
//! reconnects automatically and reaches the next instance.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::sync::watch;
use tokio::time::sleep;

use crate::ProxyOptions;

/// Expires once a draining endpoint has had time to close its streams itself.
pub(crate) struct DrainTimer(Pin<Box<dyn Future<Output = ()> + Send>>);

impl DrainTimer {
    /// Creates a timer that starts when `draining` becomes true.
    pub(crate) fn new(mut draining: watch::Receiver<bool>, options: &ProxyOptions) -> Self {
        let delay = options.drain_timeout + options.stream_grace_period;
        Self(Box::pin(async move {
            // The sender lives as long as the response's connection.
            let _ = draining.wait_for(|is_draining| *is_draining).await;
            sleep(delay).await;
        }))
    }

    pub(crate) fn poll_expired(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.0.as_mut().poll(cx)
    }
}
