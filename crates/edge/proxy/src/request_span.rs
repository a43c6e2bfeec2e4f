//! The span that a data plane reports to its daemon.

use serde::{Deserialize, Serialize};

/// The span of a request that was served or rejected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestSpan {
    pub trace: [u8; 16],
    pub span: [u8; 8],
    /// The client's span ID, if known.
    pub parent: Option<[u8; 8]>,
    /// `<app>/<service>`, or empty if the request was not routed.
    pub service: String,
    /// The route's name, or empty for a request to the service's own address.
    pub route: String,
    /// The last instance tried.
    pub instance: Option<String>,
    pub method: String,
    /// The path, without a query.
    pub path: String,
    /// The response status, or [`NO_RESPONSE`](crate::NO_RESPONSE) or 499 if the client
    /// disconnected first.
    pub status: u16,
    /// The arrival time, in microseconds since the Unix epoch.
    #[serde(rename = "begun_us")]
    pub started_us: u64,
    /// The time until the response started or the request was abandoned, in microseconds.
    pub took_us: u64,
    /// The part of `took_us` spent waiting for an instance.
    pub held_us: u64,
    pub retries: u32,
    /// The number of instances that were ejected for failing this request.
    #[serde(default)]
    pub ejections: u32,
    /// The error code and message, if the request got no complete response from the service.
    pub cause: Option<(String, String)>,
}
