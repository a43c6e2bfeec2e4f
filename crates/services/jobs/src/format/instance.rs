//! The serialization of jobs, instances, statuses and nodes.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use synod_controller::RecordDecodeError;
use synod_placement::{
    Bindings, CallerEnvRef, DataDirectories, Desired, Exit, ExitCause, Instance, InstanceStatus,
    Job, JobState, Node, Phase, Reservation, Rollout, ScalingDecision, TaskRuns,
};
use synod_spec::Service;

use super::config::{has_no_bindings, no_bindings};
use super::{HasRepr, StoredValue, fields, service, words};

impl StoredValue for Job {
    fn decode(bytes: &[u8]) -> Result<Self, RecordDecodeError> {
        super::decode(bytes)
    }

    fn format(&self) -> u32 {
        if !self.runs.list.is_empty() {
            return super::ROLLOUT_FORMAT;
        }
        service::required_format(&self.spec)
    }
}

impl StoredValue for Instance {
    fn decode(bytes: &[u8]) -> Result<Self, RecordDecodeError> {
        super::decode(bytes)
    }
}

impl StoredValue for InstanceStatus {
    fn decode(bytes: &[u8]) -> Result<Self, RecordDecodeError> {
        super::decode(bytes)
    }
}

impl StoredValue for Node {
    fn decode(bytes: &[u8]) -> Result<Self, RecordDecodeError> {
        super::decode(bytes)
    }
}

fields!(Job {
    app: String,
    spec: Service,
    version: String,
    restart_nonce: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    #[serde(rename = "asked_nonce")]
    manual_restart_nonce: u64,
    state: JobState,
    // Release 0.1.0 ignores this field, and gives instances its daemon's environment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "surroundings")]
    environment: Option<CallerEnvRef>,
    #[serde(default, skip_serializing_if = "is_default")]
    directories: DataDirectories,
    #[serde(default = "no_bindings", skip_serializing_if = "has_no_bindings")]
    bindings: Bindings,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    values_digest: Option<String>,
} optional {
    stable: Option<Box<Job>>,
    rollout: Option<Rollout>,
    scaling: Option<ScalingDecision>,
    runs: TaskRuns,
});

fn is_default(repr: &DirectoriesRepr) -> bool {
    *repr == DirectoriesRepr::default()
}

/// The data directories of a service. The default applies to jobs that were stored without this
/// field.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Directories"))]
#[serde(default)]
pub struct DirectoriesRepr {
    current: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    previous: Option<u32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unneeded: Vec<u32>,
    newest: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    given_up: Option<String>,
}

impl HasRepr for DataDirectories {
    type Repr = DirectoriesRepr;

    fn to_repr(&self) -> DirectoriesRepr {
        let Self { current, next, previous, unneeded, newest, abort_reason: given_up } =
            self.clone();
        DirectoriesRepr { current, next, previous, unneeded, newest, given_up }
    }

    fn from_repr(repr: DirectoriesRepr) -> Self {
        let DirectoriesRepr { current, next, previous, unneeded, newest, given_up } = repr;
        Self { current, next, previous, unneeded, newest, abort_reason: given_up }
    }
}

/// The name of [`CallerEnvRef`] in the OpenAPI schema, which `fields!` takes from the type.
type Surroundings = CallerEnvRef;

fields!(Surroundings { id: String, node: String });

words!(JobState {
    Remove = "remove",
    Run = "run",
    Stop = "stop",
});

fields!(Instance {
    id: String,
    app: String,
    service: String,
    slot: u32,
    version: String,
    restart_nonce: u64,
    #[serde(default, skip_serializing_if = "is_none")]
    directory: u32,
    node: Option<String>,
    desired: Desired,
    // Earlier releases ignore this field, and keep the instance serving.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "rests")]
    on_standby: bool,
    #[serde(rename = "waits")]
    wait_reasons: Vec<String>,
    failures: u32,
    #[serde(default, skip_serializing_if = "is_none")]
    restarts: u32,
    not_before_ms: u64,
    created_ms: u64,
    #[serde(rename = "previous")]
    previous_exit: Option<Exit>,
} optional {
    reservation: Option<Reservation>,
    run: Option<u64>,
});

fields!(Reservation {} optional { cpu_millis: u64, memory: u64, ports: Vec<u16> });

fn is_zero(nonce: &u64) -> bool {
    *nonce == 0
}

fn is_none(count: &u32) -> bool {
    *count == 0
}

words!(Desired {
    Hold = "hold",
    Run = "run",
    Stop = "stop",
});

fields!(InstanceStatus {
    id: String,
    phase: Phase,
    ready: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "standby")]
    standby_address: Option<IpAddr>,
    reason: Option<String>,
    pid: Option<u32>,
    ports: BTreeMap<String, u16>,
    started_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ready_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "as_applied")]
    files_unchanged: bool,
    #[serde(default = "no_bindings", skip_serializing_if = "has_no_bindings")]
    bindings: Bindings,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reload_error: Option<String>,
    #[serde(default = "no_bindings", skip_serializing_if = "has_no_bindings")]
    failed_bindings: Bindings,
    exit: Option<Exit>,
} optional {
    has_private_ports: bool,
    address: Option<IpAddr>,
    unenforced_limits: Vec<String>,
    pod: Option<String>,
});

words!(Phase {
    Starting = "starting",
    Running = "running",
    Draining = "draining",
    Stopping = "stopping",
    Exited = "exited",
});

fields!(Exit {
    cause: ExitCause,
    failure: bool,
    at_ms: u64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "unseen")]
    unobserved: bool,
});

/// The reason that an instance exited.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "ExitCause"))]
#[serde(rename_all = "kebab-case")]
pub enum ExitCauseRepr {
    Code(i32),
    OutOfMemory,
    Probe(String),
    ShimLost,
    Signal(i32),
    StartFailed(String),
}

impl HasRepr for ExitCause {
    type Repr = ExitCauseRepr;

    fn to_repr(&self) -> ExitCauseRepr {
        match self.clone() {
            Self::Code(code) => ExitCauseRepr::Code(code),
            Self::OutOfMemory => ExitCauseRepr::OutOfMemory,
            Self::Probe(message) => ExitCauseRepr::Probe(message),
            Self::ShimLost => ExitCauseRepr::ShimLost,
            Self::Signal(signal) => ExitCauseRepr::Signal(signal),
            Self::StartFailed(reason) => ExitCauseRepr::StartFailed(reason),
        }
    }

    fn from_repr(repr: ExitCauseRepr) -> Self {
        match repr {
            ExitCauseRepr::Code(code) => Self::Code(code),
            ExitCauseRepr::OutOfMemory => Self::OutOfMemory,
            ExitCauseRepr::Probe(message) => Self::Probe(message),
            ExitCauseRepr::ShimLost => Self::ShimLost,
            ExitCauseRepr::Signal(signal) => Self::Signal(signal),
            ExitCauseRepr::StartFailed(reason) => Self::StartFailed(reason),
        }
    }
}

fields!(Node {
    name: String,
    eligible: bool,
    capacity: u32,
    attributes: BTreeMap<String, String>,
});
