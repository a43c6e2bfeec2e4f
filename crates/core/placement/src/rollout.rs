//! The state of a canary or blue-green rollout, and the two versions that it runs.

use synod_spec::{BasisPoints, RolloutPolicy};

use crate::Instance;

/// A service's newest rollout. It stays in the job after its end, until the next version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rollout {
    /// Greater than the id of every earlier rollout of the service.
    pub id: u64,
    pub policy: RolloutPolicy,
    pub phase: RolloutPhase,
    /// The index in the policy's steps.
    pub step: u32,
    /// The new version's share of requests. It reaches the step's once its instances are ready.
    pub weight: BasisPoints,
    /// The release before the rollout; `None` if none was recorded.
    pub stable_release: Option<u64>,
    /// The releases that started this rollout and those that it superseded, oldest first.
    pub releases: Vec<u64>,
    /// The versions of the superseded rollouts, whose instances get no requests.
    pub superseded: Vec<VersionId>,
    /// Whether the new version has overwritten the stable version's program files.
    pub overwrote_files: bool,
    /// Set if the rollout has replaced the stable version's files or one of its secrets. Stable
    /// instances with this serial or a higher one have the replacement.
    pub first_affected_serial: Option<u64>,
    /// The reason that the rollout failed or was undone.
    pub failure: Option<String>,
    /// The reason that a halted rollout was not reverted, with a remedy.
    pub halt_reason: Option<String>,
    /// The values with which the last step passed or failed.
    pub reading: Option<GateReading>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RolloutPhase {
    /// The step's instances are not all ready yet.
    Starting,
    /// The step's weight is in effect, and the gate compares the versions.
    Observing,
    /// The step has passed, and waits for an operator. The gate can still fail.
    Paused,
    /// The new instances are stopping. The rollout then becomes reverted or halted.
    Failing,
    /// The stable version serves alone, but the app's release still has the new one.
    Halted,
    /// The new version replaces the remaining instances, as in any update.
    Promoted,
    Reverted,
}

impl RolloutPhase {
    /// Returns whether the new version runs beside the stable one.
    #[must_use]
    pub fn is_running(self) -> bool {
        matches!(self, Self::Starting | Self::Observing | Self::Paused)
    }
}

impl std::fmt::Display for RolloutPhase {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(match self {
            Self::Starting => "starting",
            Self::Observing => "observing",
            Self::Paused => "paused",
            Self::Failing => "failing",
            Self::Halted => "halted",
            Self::Promoted => "promoted",
            Self::Reverted => "reverted",
        })
    }
}

impl Rollout {
    /// The failure that an operator causes.
    pub const ABORTED: &str = "it was aborted";

    #[must_use]
    pub fn new(id: u64, policy: RolloutPolicy) -> Self {
        Self {
            id,
            policy,
            phase: RolloutPhase::Starting,
            step: 0,
            weight: BasisPoints::ZERO,
            stable_release: None,
            releases: Vec::new(),
            superseded: Vec::new(),
            overwrote_files: false,
            first_affected_serial: None,
            failure: None,
            halt_reason: None,
            reading: None,
        }
    }

    /// Returns the number of new instances to run beside `stable` old ones. The stable version
    /// keeps its size, so that it can take back all traffic at once.
    #[must_use]
    pub fn canary_count(&self, stable: u32) -> u32 {
        if !self.phase.is_running() {
            return 0;
        }
        if self.policy.is_blue_green() {
            return stable;
        }
        let share = stable.saturating_mul(self.policy.weight(self.step).0);
        share.div_ceil(BasisPoints::ALL.0).min(stable)
    }

    /// Moves to the next step, or promotes the new version after the last.
    pub fn next_step(&mut self) {
        if self.step as usize + 1 >= self.policy.steps.len() {
            return self.promote();
        }
        self.step += 1;
        self.phase = RolloutPhase::Starting;
    }

    pub fn promote(&mut self) {
        (self.phase, self.weight) = (RolloutPhase::Promoted, BasisPoints::ALL);
        (self.failure, self.halt_reason) = (None, None);
    }

    /// Returns all traffic to the stable version.
    pub fn fail(&mut self, reason: String) {
        (self.phase, self.weight) = (RolloutPhase::Failing, BasisPoints::ZERO);
        self.failure = Some(reason);
    }

    /// Ends the rollout for a change that skips the canary, and whose outcome is not the rollout's.
    pub fn abandon(&mut self) {
        (self.phase, self.weight) = (RolloutPhase::Reverted, BasisPoints::ZERO);
        (self.failure, self.halt_reason) = (None, None);
    }

    /// Returns whether the record remains only to keep requests from its `superseded` versions.
    #[must_use]
    pub fn is_abandoned(&self) -> bool {
        self.phase == RolloutPhase::Reverted && self.failure.is_none()
    }

    /// Returns the reason not to start stable instances while the rollout is open.
    #[must_use]
    pub fn stable_start_obstacle(&self) -> Option<&'static str> {
        if self.overwrote_files {
            return Some("new stable instances would run the files of the unfinished rollout");
        }
        let reason = "new stable instances would get the secret of the unfinished rollout";
        self.first_affected_serial.map(|_| reason)
    }

    /// Describes the state in one line, which changes only with the phase or the step.
    #[must_use]
    pub fn describe(&self) -> String {
        let step = format!("step {} of {}", self.step + 1, self.policy.steps.len());
        let share = format!("{step}: the new version gets {} of requests", self.weight);
        let failure = self.failure.as_deref().unwrap_or_default();
        match self.phase {
            RolloutPhase::Starting if self.policy.is_blue_green() && self.step > 0 => {
                format!("{step}: switching to the new instances")
            }
            RolloutPhase::Starting => format!("{step}: waiting for the new instances"),
            RolloutPhase::Observing => share,
            RolloutPhase::Paused => format!("{share} until `synod rollout promote`"),
            RolloutPhase::Failing => format!("the rollout failed: {failure}"),
            RolloutPhase::Halted => {
                let reason = self.halt_reason.as_deref().unwrap_or_default();
                format!("the rollout halted: {failure}. It was not reverted, because {reason}")
            }
            RolloutPhase::Promoted => "the new version was promoted".to_owned(),
            RolloutPhase::Reverted => format!("the rollout was reverted: {failure}"),
        }
    }
}

/// Identifies the instances that a job creates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VersionId {
    pub version: String,
    pub restart_nonce: u64,
}

impl VersionId {
    #[must_use]
    pub fn matches(&self, instance: &Instance) -> bool {
        self.version == instance.version && self.restart_nonce == instance.restart_nonce
    }
}

/// The part that an instance has in a rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RolloutTrack {
    Canary,
    /// Includes older instances that the stable version has yet to replace.
    Stable,
    /// The canary of a superseded rollout.
    Superseded,
}

/// The requests of both versions during one step, on all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GateReading {
    pub stable: VersionReading,
    pub canary: VersionReading,
    /// The trace id of a failed or slow request to the new version.
    pub trace: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VersionReading {
    pub requests: u64,
    pub errors: u64,
    /// Zero without requests.
    pub p99_us: u64,
}

impl VersionReading {
    #[must_use]
    pub fn error_rate(&self) -> BasisPoints {
        let rate = self.errors as f64 / self.requests.max(1) as f64;
        BasisPoints((rate * f64::from(BasisPoints::ALL.0)).round() as u32)
    }
}

/// The state of a running step. It changes every few seconds, and so is stored apart from the job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RolloutProgress {
    /// The id of the rollout.
    pub rollout: u64,
    pub step: u32,
    /// The time that counts towards the deadline.
    pub elapsed_ms: u64,
    /// The time that counts towards `hold`.
    pub held_ms: u64,
    pub reading: GateReading,
    /// The reason that the step has not passed.
    pub waiting: Option<String>,
}

impl RolloutProgress {
    /// The start of `waiting` while only `hold` remains.
    pub const HOLDING: &str = "the step holds for another";

    /// Returns whether this is about the running step of `rollout`.
    #[must_use]
    pub fn belongs_to(&self, rollout: &Rollout) -> bool {
        rollout.phase.is_running() && (self.rollout, self.step) == (rollout.id, rollout.step)
    }
}
