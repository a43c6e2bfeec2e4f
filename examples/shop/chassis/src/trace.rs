//! Propagates traces without an SDK: forwards a request's `traceparent` to peers, and adds its
//! trace id to log lines.

use http::HeaderValue;

/// The W3C Trace Context header.
pub(crate) const HEADER: &str = "traceparent";

tokio::task_local! {
    /// The `traceparent` of the request that the task serves.
    pub(crate) static PARENT: Option<HeaderValue>;
}

pub(crate) fn parent() -> Option<HeaderValue> {
    PARENT.try_with(Clone::clone).ok().flatten()
}

pub(crate) fn id() -> Option<String> {
    Some(parent()?.to_str().ok()?.split('-').nth(1)?.to_owned())
}
