//! The serialization of service summaries, which only REST uses.

use synod_placement::{JobSummary, ServiceState};
use synod_spec::Kind;

use super::{fields, words};

fields!(JobSummary {
    app: String,
    service: String,
    kind: Kind,
    state: ServiceState,
    #[serde(rename = "wanted")]
    desired: u32,
    running: u32,
    ready: u32,
    reason: Option<String>,
});

words!(ServiceState {
    Degraded = "degraded",
    Done = "done",
    Failed = "failed",
    Pending = "pending",
    Ready = "ready",
    Running = "running",
    Starting = "starting",
    Stopped = "stopped",
    Stopping = "stopping",
    Unready = "unready",
    Updating = "updating",
});
