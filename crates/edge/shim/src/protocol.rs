//! What a shim and whoever speaks to it say: lines of JSON.
//!
//! The one that connects says hello first, with the protocol it speaks. The daemon that started the
//! shim need not: its connection is the shim's standard input.
//!
//! A shim may live longer than the release that it is of. So every daemon speaks all protocols since
//! the first, and a shim answers a daemon in the lower of their two. Within a protocol fields may be
//! added, with a default, and are passed over by who does not know them. A new kind of line, or a
//! field that may not be passed over, makes the next protocol and is said only to who speaks it.

use serde::{Deserialize, Serialize};

use crate::instance_directory::{ExitRecord, ProcessRecord};

/// The protocol of the first release.
const MIN_PROTOCOL: u32 = 1;
/// The newest protocol that this release's shims and daemons speak.
pub const PROTOCOL: u32 = 1;

/// Whether a daemon of this release can speak to a shim of that protocol.
pub(crate) fn is_supported(protocol: u32) -> bool {
    (MIN_PROTOCOL..=PROTOCOL).contains(&protocol)
}

/// To a shim.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub enum ShimRequest {
    /// What happened is known: a shim whose instance has ended need not stay to tell it.
    Forget,
    /// The first line on a new connection.
    Hello {
        protocol: u32,
        role: ClientRole,
    },
    /// Sends the instance's process group a signal.
    Signal {
        signal: i32,
    },
    Status,
    /// Ends the instance. A second time it only shortens the grace.
    Stop {
        /// From the signal to the kill; `None` for the spec's.
        grace_ms: Option<u64>,
        reason: StopReason,
    },
}

/// Who connects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClientRole {
    /// A daemon, for as long as it lives: it is told of every change, and while it is connected
    /// the instance is no orphan.
    Daemon,
    /// Someone with a question.
    Visitor,
}

/// Why an instance should end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StopReason {
    /// It is wanted no more.
    #[serde(rename = "asked")]
    Requested,
    /// A probe failed; which, and its last answer.
    Probe(String),
}

/// From a shim.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub enum ShimResponse {
    Hello {
        protocol: u32,
        status: ShimStatus,
    },
    /// What was asked can't be done.
    Refused {
        reason: String,
    },
    /// How the instance stands now.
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
    /// Its process while it runs.
    pub process: Option<ProcessRecord>,
    /// When it was started, in milliseconds since the Unix epoch.
    pub started_ms: u64,
    /// Whether it was asked to end.
    pub stopping: bool,
    /// How it ended; there once nothing of it is left.
    pub exit: Option<ExitRecord>,
    /// Lines it printed that could not be written.
    pub dropped_lines: u64,
    /// Why lines can't be written now.
    #[serde(rename = "log_trouble")]
    pub log_error: Option<String>,
}

#[cfg(test)]
mod tests {
    use synod_placement::ExitCause;

    use super::*;

    /// A daemon of the next release says and reads exactly this.
    #[test]
    fn wire_format_is_stable() {
        let probe = StopReason::Probe("live: x".into());
        let requests = [
            (ShimRequest::Forget, r#"{"type":"forget"}"#),
            (
                ShimRequest::Hello { protocol: 1, role: ClientRole::Daemon },
                r#"{"type":"hello","protocol":1,"role":"daemon"}"#,
            ),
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
        assert!(is_supported(1) && is_supported(PROTOCOL));
        assert!(!is_supported(0) && !is_supported(PROTOCOL + 1));
    }
}
