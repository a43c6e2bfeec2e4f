//! Bodies that have no type in `synod-api`: handlers write most of them as bytes, so that
//! events stay as they were published.

#![expect(dead_code, reason = "only their schemas are used")]

use schemars::JsonSchema;
use serde_json::Value;
use synod_events::CloudEvent;

/// A problem document of RFC 9457.
#[derive(JsonSchema)]
#[schemars(rename = "Problem")]
pub struct ProblemSchema {
    /// The kind of problem, as a URN.
    #[serde(skip_serializing_if = "Option::is_none")]
    r#type: Option<String>,
    /// A human-readable summary of the kind of problem.
    title: String,
    /// The status of the response.
    status: u16,
    /// A human-readable explanation of this occurrence.
    detail: String,
    /// A stable name, such as `app-not-found`, or a code that `synod explain` knows.
    code: String,
    /// The position of the event that the problem is about, or from which to continue reading.
    #[serde(skip_serializing_if = "Option::is_none")]
    position: Option<u64>,
    /// The stream's current revision.
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<u64>,
    /// The oldest retained position.
    #[serde(skip_serializing_if = "Option::is_none")]
    oldest: Option<u64>,
    /// The configuration's current version.
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<u64>,
}

/// A page of a stream.
#[derive(JsonSchema)]
pub struct StreamEvents {
    events: Vec<CloudEvent>,
    /// The revision of the newest event of the page; without events, that of the stream.
    revision: u64,
    /// The last position that was scanned.
    position: u64,
}

/// Events to process and acknowledge.
#[derive(JsonSchema)]
pub struct PulledEvents {
    events: Vec<PulledEventSchema>,
}

#[derive(JsonSchema)]
#[schemars(rename = "PulledEvent")]
struct PulledEventSchema {
    #[serde(flatten)]
    event: CloudEvent,
    /// The number of this delivery attempt, from 1.
    attempt: u32,
}

/// A saga with the keys of `[saga.NAME]` in a manifest.
#[derive(JsonSchema)]
pub struct InlineSaga {
    /// The default is `saga`.
    name: Option<String>,
    /// The input that each step receives.
    input: Option<Value>,
    /// The time after which the saga is undone unless it has reached its pivot or its end: `10m`.
    deadline: Option<String>,
    steps: Vec<InlineStep>,
}

/// A step has one of `call`, `publish`, `wait_for`, `approval`, `sleep` and `saga`.
#[derive(JsonSchema)]
struct InlineStep {
    name: String,
    /// The service and path to call: `payment:/charges`.
    call: Option<String>,
    /// The type of event to publish.
    publish: Option<String>,
    /// The type of event to wait for.
    wait_for: Option<String>,
    /// A question that a person approves or refuses.
    approval: Option<String>,
    /// The time to sleep: `5s`.
    sleep: Option<String>,
    /// The name of a saga to run.
    saga: Option<String>,
    /// The service and path of the compensation.
    undo: Option<String>,
    /// The steps to wait for. The default is the previous step.
    after: Option<Vec<String>>,
    /// Whether the saga only goes forward from here.
    pivot: Option<bool>,
    /// The backoff of a call: `200ms..30s`.
    retry: Option<String>,
    /// The timeout of a call: `30s`.
    timeout: Option<String>,
}
