//! Follows a request through the shop without an SDK: its `traceparent` goes on to peers, and its trace into the log.

use http::HeaderValue;

/// The header by which the gateway and services tell each other which trace a request is of.
pub(crate) const HEADER: &str = "traceparent";

tokio::task_local! {
    /// That of the request which the task serves.
    pub(crate) static PARENT: Option<HeaderValue>;
}

pub(crate) fn parent() -> Option<HeaderValue> {
    PARENT.try_with(Clone::clone).ok().flatten()
}

pub(crate) fn id() -> Option<String> {
    Some(parent()?.to_str().ok()?.split('-').nth(1)?.to_owned())
}
