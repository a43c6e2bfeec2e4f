//! Route timeouts.

use std::time::Duration;

/// A time limit for requests. [Streams](crate::is_stream) and WebSockets are exempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RouteTimeout {
    /// Limits the time without progress on either the request or the response.
    Idle(Duration),
    /// Limits the time without progress while the request body is incomplete. The response has no
    /// limit.
    Upload(Duration),
    /// Limits the time from the request head to the last byte of the response.
    Total(Duration),
}

impl RouteTimeout {
    #[must_use]
    pub fn duration(self) -> Duration {
        let (Self::Idle(duration) | Self::Upload(duration) | Self::Total(duration)) = self;
        duration
    }
}
