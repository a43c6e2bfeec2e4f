//! The serialization of rollouts, scaling and the runs of tasks.

use std::time::Duration;

use synod_controller::RecordDecodeError;
use synod_placement::{
    GateReading, Rollout, RolloutPhase, RolloutProgress, RunEnd, RunOutcome, ScalingDecision,
    TaskRun, TaskRuns, VersionId, VersionReading,
};
use synod_spec::{Autoscale, BasisPoints, Gate, RolloutPolicy, RunOverlap, TaskSchedule};

use super::{HasRepr, StoredValue, fields, words};

impl HasRepr for BasisPoints {
    type Repr = u32;

    fn to_repr(&self) -> u32 {
        self.0
    }

    fn from_repr(repr: u32) -> Self {
        Self(repr)
    }
}

fields!(RolloutPolicy {
    #[serde(rename = "steps_bp")]
    steps: Vec<BasisPoints>,
    hold: Duration,
    deadline: Duration,
} optional {
    gate: Option<Gate>,
    manual_promotion: bool,
});

fields!(Gate {
    #[serde(rename = "errors_bp")]
    errors: Option<BasisPoints>,
    #[serde(rename = "p99_bp")]
    p99: Option<BasisPoints>,
    requests: u32,
});

fields!(Rollout {
    id: u64,
    policy: RolloutPolicy,
    phase: RolloutPhase,
    step: u32,
    #[serde(rename = "weight_bp")]
    weight: BasisPoints,
} optional {
    stable_release: Option<u64>,
    releases: Vec<u64>,
    superseded: Vec<VersionId>,
    overwrote_files: bool,
    first_affected_serial: Option<u64>,
    failure: Option<String>,
    halt_reason: Option<String>,
    reading: Option<GateReading>,
});

words!(RolloutPhase {
    Starting = "starting",
    Observing = "observing",
    Paused = "paused",
    Failing = "failing",
    Halted = "halted",
    Promoted = "promoted",
    Reverted = "reverted",
});

fields!(VersionId { version: String, restart_nonce: u64 });

fields!(GateReading { stable: VersionReading, canary: VersionReading, trace: Option<String> });

fields!(VersionReading { requests: u64, errors: u64, p99_us: u64 });

fields!(RolloutProgress {
    rollout: u64,
    step: u32,
    elapsed_ms: u64,
    held_ms: u64,
    reading: GateReading,
    waiting: Option<String>,
});

impl StoredValue for RolloutProgress {
    fn decode(bytes: &[u8]) -> Result<Self, RecordDecodeError> {
        super::decode(bytes)
    }
}

fields!(Autoscale {
    min: u32,
    max: u32,
    #[serde(rename = "cpu_bp")]
    cpu: Option<BasisPoints>,
    requests_per_hour: Option<u64>,
    lag: Option<u64>,
    window: Duration,
});

fields!(ScalingDecision { from: u32, to: u32, reason: String, at_ms: u64 });

fields!(TaskSchedule { cron: Option<String>, zone: String, overlap: RunOverlap, history: u32 });

words!(RunOverlap {
    All = "all",
    Replace = "replace",
    Skip = "skip",
});

fields!(TaskRuns { list: Vec<TaskRun>, next_ms: Option<u64> });

fields!(TaskRun { number: u64, created_ms: u64 } optional {
    scheduled_ms: Option<u64>,
    args: Vec<String>,
    instance: Option<String>,
    started_ms: Option<u64>,
    cancel_reason: Option<String>,
    end: Option<RunEnd>,
});

fields!(RunEnd { at_ms: u64, outcome: RunOutcome, exit_code: Option<i32>, reason: Option<String> });

words!(RunOutcome {
    Cancelled = "cancelled",
    Failed = "failed",
    Skipped = "skipped",
    Succeeded = "succeeded",
    Unknown = "unknown",
});
