//! When an answer ends that would keep its endpoint from ending.
//!
//! Many servers, told to end, wait for their connections, and an event stream has no end. Its client comes
//! back by itself, and finds the next instance.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::sync::watch;
use tokio::time::sleep;

use crate::ProxyOptions;

/// Completes when an endpoint was told to end and has had time to end its streams itself.
pub(crate) struct DrainTimer(Pin<Box<dyn Future<Output = ()> + Send>>);

impl DrainTimer {
    /// `leaving` turns true when the endpoint is about to be told.
    pub(crate) fn new(mut draining: watch::Receiver<bool>, options: &ProxyOptions) -> Self {
        let delay = options.drain_timeout + options.stream_grace_period;
        Self(Box::pin(async move {
            // The sender lives as long as the answer's connection.
            let _ = draining.wait_for(|is_draining| *is_draining).await;
            sleep(delay).await;
        }))
    }

    pub(crate) fn poll_expired(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.0.as_mut().poll(cx)
    }
}
