//! Jobs, instances, how they stand, and nodes.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use synod_controller::RecordDecodeError;
use synod_placement::{
    DataDirectories, Desired, Exit, ExitCause, Instance, InstanceStatus, Job, JobState, Node,
    Phase, Surroundings,
};
use synod_spec::Service;

use super::{Record, Stored, fields, service, words};

impl Stored for Job {
    fn decode(bytes: &[u8]) -> Result<Self, RecordDecodeError> {
        super::decode(bytes)
    }

    fn format(&self) -> u32 {
        service::format(&self.spec)
    }
}

impl Stored for Instance {
    fn decode(bytes: &[u8]) -> Result<Self, RecordDecodeError> {
        super::decode(bytes)
    }
}

impl Stored for InstanceStatus {
    fn decode(bytes: &[u8]) -> Result<Self, RecordDecodeError> {
        super::decode(bytes)
    }
}

impl Stored for Node {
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
    // The first release passes over it, and gives instances the environment of its daemon as ever.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "surroundings")]
    environment: Option<Surroundings>,
    #[serde(default, skip_serializing_if = "is_as_named")]
    directories: DataDirectories,
});

fn is_as_named(form: &DirectoriesForm) -> bool {
    *form == DirectoriesForm::default()
}

/// Which directories a service's instances own. What jobs without any were written as is its default.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Directories"))]
#[serde(default)]
pub struct DirectoriesForm {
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

impl Record for DataDirectories {
    type Form = DirectoriesForm;

    fn to_form(&self) -> DirectoriesForm {
        let Self { current, next, previous, unneeded, newest, abort_reason: given_up } =
            self.clone();
        DirectoriesForm { current, next, previous, unneeded, newest, given_up }
    }

    fn from_form(form: DirectoriesForm) -> Self {
        let DirectoriesForm { current, next, previous, unneeded, newest, given_up } = form;
        Self { current, next, previous, unneeded, newest, abort_reason: given_up }
    }
}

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
    // An earlier release passes over it, and leaves it among those that serve.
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
});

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
    standby: Option<IpAddr>,
    reason: Option<String>,
    pid: Option<u32>,
    ports: BTreeMap<String, u16>,
    started_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ready_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "as_applied")]
    files_unchanged: bool,
    exit: Option<Exit>,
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

/// Why an instance ended.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "ExitCause"))]
#[serde(rename_all = "kebab-case")]
pub enum ExitCauseForm {
    Code(i32),
    OutOfMemory,
    Probe(String),
    ShimLost,
    Signal(i32),
    StartFailed(String),
}

impl Record for ExitCause {
    type Form = ExitCauseForm;

    fn to_form(&self) -> ExitCauseForm {
        match self.clone() {
            Self::Code(code) => ExitCauseForm::Code(code),
            Self::OutOfMemory => ExitCauseForm::OutOfMemory,
            Self::Probe(answer) => ExitCauseForm::Probe(answer),
            Self::ShimLost => ExitCauseForm::ShimLost,
            Self::Signal(signal) => ExitCauseForm::Signal(signal),
            Self::StartFailed(reason) => ExitCauseForm::StartFailed(reason),
        }
    }

    fn from_form(form: ExitCauseForm) -> Self {
        match form {
            ExitCauseForm::Code(code) => Self::Code(code),
            ExitCauseForm::OutOfMemory => Self::OutOfMemory,
            ExitCauseForm::Probe(answer) => Self::Probe(answer),
            ExitCauseForm::ShimLost => Self::ShimLost,
            ExitCauseForm::Signal(signal) => Self::Signal(signal),
            ExitCauseForm::StartFailed(reason) => Self::StartFailed(reason),
        }
    }
}

fields!(Node {
    name: String,
    eligible: bool,
    capacity: u32,
    attributes: BTreeMap<String, String>,
});
