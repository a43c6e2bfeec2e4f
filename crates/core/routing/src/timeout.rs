//! What a route's time limits.

use std::time::Duration;

/// How long a request may take. [Streams](crate::is_stream) and WebSockets have no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RouteTimeout {
    /// How long nothing may move, of the request or of its answer.
    Idle(Duration),
    /// How long nothing may move while the request's body is incomplete. The answer may take any time.
    Upload(Duration),
    /// From the head of the request to the last byte of its answer.
    Total(Duration),
}

impl RouteTimeout {
    #[must_use]
    pub fn duration(self) -> Duration {
        let (Self::Idle(duration) | Self::Upload(duration) | Self::Total(duration)) = self;
        duration
    }
}
