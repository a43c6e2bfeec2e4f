//! The status of an app, as REST returns it.
//!
//! Existing fields are stable. A new field needs a default, because the command line may query an
//! older daemon.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use synod_placement::{
    Bindings, DataDirectories, Desired, Instance, InstanceStatus, JobState, JobSummary, NEVER_MS,
    Phase, Rollout, RolloutProgress, ScalingDecision, ServiceState, TaskRuns,
};
use synod_spec::{
    Autoscale, ExternalSource, Kind, Need, Port, Resources, RestartWhen, Route, TaskSchedule,
};

use crate::AppState;

/// An app in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AppOverview {
    /// The app.
    pub app: String,
    /// The absolute path of its manifest.
    pub path: PathBuf,
    /// The desired state.
    #[serde(with = "crate::format")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::format::ReprOf<AppState>"))]
    pub state: AppState,
    /// The summary of each service, sorted by name.
    #[serde(with = "crate::format")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::format::ReprOf<Vec<JobSummary>>"))]
    pub services: Vec<JobSummary>,
}

/// The status of an app at one revision of the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AppStatus {
    /// The app.
    pub app: String,
    /// The absolute path of its manifest.
    pub path: PathBuf,
    /// Advanced by each apply that changed something.
    pub generation: u64,
    /// The desired state.
    #[serde(with = "crate::format")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::format::ReprOf<AppState>"))]
    pub state: AppState,
    /// The revision of the store that this is read from.
    pub revision: u64,
    /// The services by name.
    pub services: Vec<ServiceStatus>,
    /// The routes by name.
    #[serde(with = "crate::format")]
    #[cfg_attr(
        feature = "schema",
        schemars(with = "crate::format::ReprOf<BTreeMap<String, Route>>")
    )]
    pub routes: BTreeMap<String, Route>,
}

/// The status of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ServiceStatus {
    /// The service.
    pub name: String,
    /// Whether the service runs continuously or to completion.
    #[serde(with = "crate::format")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::format::ReprOf<Kind>"))]
    pub kind: Kind,
    /// The desired state.
    #[serde(with = "crate::format")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::format::ReprOf<JobState>"))]
    pub desired: JobState,
    /// The observed state and instance counts.
    #[serde(with = "crate::format")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::format::ReprOf<JobSummary>"))]
    pub summary: JobSummary,
    /// The version that should run.
    pub version: String,
    /// The dependencies that must be met before an instance starts.
    #[serde(with = "crate::format")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::format::ReprOf<Vec<Need>>"))]
    pub needs: Vec<Need>,
    /// The ports, as declared.
    #[serde(with = "crate::format")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::format::ReprOf<Vec<Port>>"))]
    pub ports: Vec<Port>,
    /// The data directories, if the service has `data`.
    #[serde(default, with = "crate::format", skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::format::ReprOf<DataDirectories>"))]
    pub directories: DataDirectories,
    /// The versions of configurations and secrets that the instances should have.
    #[serde(default, with = "crate::format", skip_serializing_if = "Bindings::is_empty")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::format::ReprOf<Bindings>"))]
    pub bindings: Bindings,
    /// The image that should run, as the manifest names it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// The digest of the image or artifact that should run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// The limits of each instance.
    #[serde(default, with = "crate::format", skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::format::ReprOf<Resources>"))]
    pub resources: Resources,
    /// The exits after which a service is started again.
    #[serde(default, with = "crate::format", skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::format::ReprOf<RestartWhen>"))]
    pub restart_when: RestartWhen,
    /// The source of the instances, if Synod does not run them.
    #[serde(default, with = "crate::format", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(
        feature = "schema",
        schemars(with = "crate::format::ReprOf<Option<ExternalSource>>")
    )]
    pub external: Option<ExternalSource>,
    /// Whether the instances have an identity in the mesh.
    #[serde(default, skip_serializing_if = "is_default")]
    pub meshed: bool,
    /// The newest canary or blue-green rollout. A later update without one removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<RolloutStatus>,
    /// The range and the targets of the instance count.
    #[serde(default, with = "crate::format", skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::format::ReprOf<Option<Autoscale>>"))]
    pub autoscale: Option<Autoscale>,
    /// The last decision of `synod scale` or the autoscaler.
    #[serde(default, with = "crate::format", skip_serializing_if = "is_default")]
    #[cfg_attr(
        feature = "schema",
        schemars(with = "crate::format::ReprOf<Option<ScalingDecision>>")
    )]
    pub scaling: Option<ScalingDecision>,
    /// Whether at most one instance runs. The last number in its id is its fencing token.
    #[serde(default, skip_serializing_if = "is_default")]
    pub singleton: bool,
    /// The schedule of a task.
    #[serde(default, with = "crate::format", skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::format::ReprOf<Option<TaskSchedule>>"))]
    pub schedule: Option<TaskSchedule>,
    /// The scheduled and one-off runs of a task.
    #[serde(default, with = "crate::format", skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::format::ReprOf<TaskRuns>"))]
    pub runs: TaskRuns,
    /// The exited instances of `runs`, which `instances` omits.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exited_runs: Vec<InstanceReport>,
    /// Incremented by each restart, including restarts for edited files. Not serialized.
    #[serde(skip)]
    pub restart_nonce: u64,
    /// The instances by slot, then by age.
    pub instances: Vec<InstanceReport>,
}

/// A rollout with its current measurements. Fields that end in `_bp` are in hundredths of a percent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RolloutStatus {
    /// The policy, the phase and the outcome.
    #[serde(with = "crate::format")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::format::ReprOf<Rollout>"))]
    pub state: Rollout,
    /// The state of the running step.
    #[serde(default, with = "crate::format", skip_serializing_if = "is_default")]
    #[cfg_attr(
        feature = "schema",
        schemars(with = "crate::format::ReprOf<Option<RolloutProgress>>")
    )]
    pub progress: Option<RolloutProgress>,
    /// The version that serves until the rollout is promoted or reverted.
    pub stable_version: Option<String>,
    /// The ids of the new version's instances, until then.
    pub canary_instances: Vec<String>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// An instance and the status that its agent reported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceReport {
    /// The desired state.
    #[serde(with = "crate::format")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::format::ReprOf<Instance>"))]
    pub instance: Instance,
    /// The observed state; `None` until the agent has reported one.
    #[serde(default, with = "crate::format")]
    #[cfg_attr(
        feature = "schema",
        schemars(with = "crate::format::ReprOf<Option<InstanceStatus>>")
    )]
    pub status: Option<InstanceStatus>,
}

impl InstanceReport {
    /// Returns a one-word state and its reason.
    #[must_use]
    pub fn state_and_reason(&self, service: &ServiceStatus) -> (&'static str, Option<String>) {
        let can_finish = service.kind == Kind::Task || service.restart_when != RestartWhen::Always;
        let InstanceReport { instance, status } = self;
        if instance.desired == Desired::Run && instance.waits_for_node() {
            return ("waiting", Some(instance.wait_reasons.join("; ")));
        }
        let Some(status) = status else {
            return match instance.desired {
                Desired::Hold
                    if service.kind == Kind::Service && instance.not_before_ms == NEVER_MS =>
                {
                    let cause = instance.previous_exit.iter().map(|exit| exit.cause.to_string());
                    let reasons: Vec<_> = cause.chain(instance.wait_reasons.clone()).collect();
                    ("failed", Some(reasons.join("; ")))
                }
                Desired::Hold => ("waiting", Some(instance.wait_reasons.join("; "))),
                Desired::Run => ("starting", None),
                Desired::Stop => ("stopping", None),
            };
        };
        let exit = status.exit.as_ref();
        let cause = status.pod_failure().cloned().or_else(|| Some(exit?.cause.to_string()));
        match status.phase {
            Phase::Starting => ("starting", status.reason.clone()),
            Phase::Running if status.ready => ("ready", None),
            Phase::Running if service.kind == Kind::Task => ("running", None),
            Phase::Running if status.standby_address.is_some() => {
                ("standby", status.reason.clone())
            }
            Phase::Running if status.ready_ms.is_none() => ("starting", status.reason.clone()),
            Phase::Running => ("unready", status.reason.clone()),
            Phase::Draining => ("draining", status.reason.clone()),
            Phase::Stopping => ("stopping", status.reason.clone()),
            Phase::Exited if exit.is_some_and(|exit| exit.failure) => ("failed", cause),
            Phase::Exited if can_finish && instance.desired == Desired::Run => ("done", None),
            Phase::Exited => ("exited", cause),
        }
    }
}

impl ServiceStatus {
    /// The number of consecutive failures after which a command stops waiting.
    pub const FAILURES_MAX: u32 = 3;

    /// Returns whether the service has failed so often in a row that a command should stop waiting.
    #[must_use]
    pub fn keeps_failing(&self) -> bool {
        // The rollout decides: its new version may be the fix for a failing stable one.
        if self.rollout.as_ref().is_some_and(|rollout| rollout.stable_version.is_some()) {
            return false;
        }
        self.instances.iter().any(|report| {
            let Instance { failures, not_before_ms, .. } = report.instance;
            // While an old instance still serves, only failures of the new version count.
            let is_down = report.status.as_ref().is_none_or(|s| s.pod_failure().is_some());
            let is_replacement = is_down && report.instance.version == self.version;
            let has_failed = match self.summary.state {
                ServiceState::Failed => true,
                ServiceState::Degraded | ServiceState::Updating => is_replacement,
                _ => false,
            };
            has_failed && (failures >= Self::FAILURES_MAX || not_before_ms == NEVER_MS)
        })
    }

    /// Returns the distinct messages about limits that running instances do not have.
    #[must_use]
    pub fn unenforced_limits(&self) -> BTreeSet<&String> {
        let statuses = self.instances.iter().flat_map(|report| &report.status);
        let running = statuses.filter(|status| status.exit.is_none());
        running.flat_map(|status| &status.unenforced_limits).collect()
    }

    /// Returns the live instances of the current version that do not have the service's
    /// configurations and secrets yet.
    pub fn reloading_instances(&self) -> impl Iterator<Item = &InstanceStatus> {
        let is_current = |report: &&InstanceReport| {
            report.instance.version == self.version
                && report.instance.desired == Desired::Run
                && report.instance.run.is_none()
        };
        let statuses = self.instances.iter().filter(is_current).flat_map(|report| &report.status);
        statuses.filter(|status| status.phase == Phase::Running && status.bindings != self.bindings)
    }

    /// Returns an instance that failed to load the current versions, and its error. Right after a
    /// change, a status may still have the error of the previous one, which does not count.
    #[must_use]
    pub fn failed_reload(&self) -> Option<(&str, &str)> {
        self.reloading_instances()
            .filter(|status| status.failed_bindings == self.bindings)
            .find_map(|status| Some((&*status.id, status.reload_error.as_deref()?)))
    }

    /// Returns the instances that serve requests or will, which excludes the one that fills a
    /// rebuild's directory.
    pub fn serving_instances(&self) -> impl Iterator<Item = &InstanceReport> {
        let next = self.directories.next;
        self.instances.iter().filter(move |report| Some(report.instance.directory) != next)
    }
}

impl AppStatus {
    /// Whether every service has reached its desired state: ready, done or stopped. An external
    /// service only has to be looked up, because nothing that Synod does makes it ready.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        use synod_placement::ServiceState::{Done, Ready, Stopped, Unready};
        self.services.iter().all(|service| match service.summary.state {
            Unready => service.external.is_some(),
            state => matches!(state, Done | Ready | Stopped),
        })
    }
}
