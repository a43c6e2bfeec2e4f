//! The shim's control protocol, in JSON lines.
//!
//! A client first sends `Hello` with its protocol version. The daemon that started the shim skips
//! this, because its connection is the shim's standard input.
//!
//! A shim may outlive an upgrade. So every daemon supports all versions since the first, and a
//! connection uses the lower of the two sides' versions. Within a version, fields may be added with
//! a default, and unknown fields are ignored. A new message, or a field that must not be ignored,
//! requires a new version and is sent only to peers that support it.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::instance_directory::{ExitRecord, ProcessRecord};

/// The protocol of the first release.
const MIN_PROTOCOL_VERSION: u32 = 1;
/// The newest protocol version that this release supports.
pub const PROTOCOL_VERSION: u32 = 1;

/// Returns whether this daemon supports a shim's protocol version.
pub(crate) fn is_supported(protocol: u32) -> bool {
    (MIN_PROTOCOL_VERSION..=PROTOCOL_VERSION).contains(&protocol)
}

/// A message to a shim.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub enum ShimRequest {
    /// Acknowledges the instance's exit, so that the shim can exit.
    Forget,
    /// The first line on a new connection.
    Hello {
        protocol: u32,
        role: ClientRole,
    },
    /// Adds a line to the instance's log. Sent only for services with configurations or secrets,
    /// whose shims all support it, so it needs no new protocol version.
    Notice {
        text: String,
    },
    /// Sets the spec's `lease_expiry`. Sent only for singletons, whose shims all support it.
    RenewLease {
        expiry: Duration,
    },
    /// Sends the instance's process group a signal.
    Signal {
        signal: i32,
    },
    Status,
    /// Stops the instance. A repeated request can only shorten the grace period.
    Stop {
        /// The time from the stop signal to the kill; `None` uses the spec's.
        grace_ms: Option<u64>,
        reason: StopReason,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClientRole {
    /// A daemon. It receives every status change, and the instance is not orphaned while it is
    /// connected.
    Daemon,
    /// A client that only gets responses to its own requests.
    Visitor,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StopReason {
    /// The instance should no longer run.
    #[serde(rename = "asked")]
    Requested,
    /// A probe failed. The text names the probe and its last result.
    Probe(String),
}

/// A message from a shim.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub enum ShimResponse {
    Hello {
        protocol: u32,
        status: ShimStatus,
    },
    /// The request was rejected.
    Refused {
        reason: String,
    },
    /// The instance's current status.
    Status {
        status: ShimStatus,
    },
}

impl ShimResponse {
    pub(crate) fn parse(line: &str) -> serde_json::Result<Self> {
        serde_json::from_slice(line.as_bytes())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShimStatus {
    /// The instance's id.
    pub instance: String,
    pub shim: ProcessRecord,
    /// The main process, while it is running.
    pub process: Option<ProcessRecord>,
    /// The start time, in milliseconds since the Unix epoch.
    pub started_ms: u64,
    /// Whether a stop was requested.
    pub stopping: bool,
    /// The exit, set once all of the instance's processes are gone.
    pub exit: Option<ExitRecord>,
    /// The number of output lines that could not be written to the log.
    pub dropped_lines: u64,
    /// The error that currently prevents writing the log.
    #[serde(rename = "log_trouble")]
    pub log_error: Option<String>,
}

#[cfg(test)]
mod tests {
    use synod_placement::ExitCause;

    use super::*;

    /// Daemons of later releases depend on these exact messages.
    #[test]
    fn wire_format_is_stable() {
        let probe = StopReason::Probe("live: x".into());
        let requests = [
            (ShimRequest::Forget, r#"{"type":"forget"}"#),
            (
                ShimRequest::Hello { protocol: 1, role: ClientRole::Daemon },
                r#"{"type":"hello","protocol":1,"role":"daemon"}"#,
            ),
            (ShimRequest::Notice { text: "x".into() }, r#"{"type":"notice","text":"x"}"#),
            (ShimRequest::Signal { signal: 1 }, r#"{"type":"signal","signal":1}"#),
            (ShimRequest::Status, r#"{"type":"status"}"#),
            (
                ShimRequest::Stop { grace_ms: None, reason: StopReason::Requested },
                r#"{"type":"stop","grace_ms":null,"reason":"asked"}"#,
            ),
            (
                ShimRequest::Stop { grace_ms: Some(5), reason: probe },
                r#"{"type":"stop","grace_ms":5,"reason":{"probe":"live: x"}}"#,
            ),
        ];
        for (request, line) in requests {
            assert_eq!(serde_json::to_string(&request).unwrap(), line);
            assert_eq!(serde_json::from_str::<ShimRequest>(line).unwrap(), request);
        }
        let status = ShimStatus {
            instance: "web-0-1".into(),
            shim: ProcessRecord { pid: 2, start: 3 },
            process: Some(ProcessRecord { pid: 4, start: 5 }),
            started_ms: 6,
            stopping: false,
            exit: Some(ExitRecord { cause: ExitCause::Code(7), stop_requested: true, at_ms: 8 }),
            dropped_lines: 9,
            log_error: None,
        };
        let line = r#"{"type":"hello","protocol":1,"status":{"instance":"web-0-1","shim":{"pid":2,"start":3},"process":{"pid":4,"start":5},"started_ms":6,"stopping":false,"exit":{"cause":{"code":7},"asked":true,"at_ms":8},"dropped_lines":9,"log_trouble":null}}"#;
        let response = ShimResponse::Hello { protocol: 1, status };
        assert_eq!(serde_json::to_string(&response).unwrap(), line);
        assert_eq!(serde_json::from_str::<ShimResponse>(line).unwrap(), response);
    }

    #[test]
    fn supports_all_versions_since_first() {
        assert!(is_supported(1) && is_supported(PROTOCOL_VERSION));
        assert!(!is_supported(0) && !is_supported(PROTOCOL_VERSION + 1));
    }
}
