//! How an app stands, as one value: what REST answers.
//!
//! Fields may be added, with a default for a command line that asks an earlier daemon. The rest
//! stays as it is.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use synod_placement::{
    DataDirectories, Desired, Instance, InstanceStatus, JobState, JobSummary, Phase,
};
use synod_spec::{Kind, Need, Port, Route};

use crate::AppState;

/// An app in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AppOverview {
    /// The app.
    pub app: String,
    /// The absolute path of its manifest.
    pub path: PathBuf,
    /// What should become of it.
    #[serde(with = "crate::format")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::format::ReprOf<AppState>"))]
    pub state: AppState,
    /// How each service stands, by name.
    #[serde(with = "crate::format")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::format::ReprOf<Vec<JobSummary>>"))]
    pub services: Vec<JobSummary>,
}

/// How an app stands, at one revision of the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AppStatus {
    /// The app.
    pub app: String,
    /// The absolute path of its manifest.
    pub path: PathBuf,
    /// Advanced by each apply that changed something.
    pub generation: u64,
    /// What should become of it.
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

/// How a service stands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ServiceStatus {
    /// The service.
    pub name: String,
    /// Whether it runs on or to completion.
    #[serde(with = "crate::format")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::format::ReprOf<Kind>"))]
    pub kind: Kind,
    /// What should become of it.
    #[serde(with = "crate::format")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::format::ReprOf<JobState>"))]
    pub desired: JobState,
    /// How it stands.
    #[serde(with = "crate::format")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::format::ReprOf<JobSummary>"))]
    pub summary: JobSummary,
    /// The version that should run.
    pub version: String,
    /// What must hold before an instance starts.
    #[serde(with = "crate::format")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::format::ReprOf<Vec<Need>>"))]
    pub needs: Vec<Need>,
    /// The ports, as declared.
    #[serde(with = "crate::format")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::format::ReprOf<Vec<Port>>"))]
    pub ports: Vec<Port>,
    /// Which directories its instances own, if it has data.
    #[serde(default, with = "crate::format", skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::format::ReprOf<DataDirectories>"))]
    pub directories: DataDirectories,
    /// Advanced by each restart, also one for edited files. It is no part of an answer.
    #[serde(skip)]
    pub restart_nonce: u64,
    /// The instances by slot, then by age.
    pub instances: Vec<InstanceReport>,
}

fn is_default(directories: &DataDirectories) -> bool {
    *directories == DataDirectories::default()
}

/// An instance and what its agent says of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceReport {
    /// What is wanted.
    #[serde(with = "crate::format")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::format::ReprOf<Instance>"))]
    pub instance: Instance,
    /// What is; `None` until its agent has said something.
    #[serde(default, with = "crate::format")]
    #[cfg_attr(
        feature = "schema",
        schemars(with = "crate::format::ReprOf<Option<InstanceStatus>>")
    )]
    pub status: Option<InstanceStatus>,
}

impl InstanceReport {
    /// How it stands in a word, and why, as an instance of a service of this kind.
    #[must_use]
    pub fn state_and_reason(&self, kind: Kind) -> (&'static str, Option<String>) {
        let InstanceReport { instance, status } = self;
        let Some(status) = status else {
            return match instance.desired {
                Desired::Hold => ("waiting", Some(instance.wait_reasons.join("; "))),
                Desired::Run => ("starting", None),
                Desired::Stop => ("stopping", None),
            };
        };
        let exit = status.exit.as_ref();
        let cause = exit.map(|exit| exit.cause.to_string());
        match status.phase {
            Phase::Starting => ("starting", status.reason.clone()),
            Phase::Running if status.ready => ("ready", None),
            Phase::Running if kind == Kind::Task => ("running", None),
            Phase::Running if status.standby.is_some() => ("standby", status.reason.clone()),
            Phase::Running if status.ready_ms.is_none() => ("starting", status.reason.clone()),
            Phase::Running => ("unready", status.reason.clone()),
            Phase::Draining => ("draining", status.reason.clone()),
            Phase::Stopping => ("stopping", status.reason.clone()),
            Phase::Exited if exit.is_some_and(|exit| exit.failure) => ("failed", cause),
            Phase::Exited if kind == Kind::Task && instance.desired == Desired::Run => {
                ("done", None)
            }
            Phase::Exited => ("exited", cause),
        }
    }
}

impl ServiceStatus {
    /// The instances that take requests, or are to: all but the one that fills the directory of a rebuild.
    pub fn serving(&self) -> impl Iterator<Item = &InstanceReport> {
        let next = self.directories.next;
        self.instances.iter().filter(move |report| Some(report.instance.directory) != next)
    }
}

impl AppStatus {
    /// Whether every service is where it should get: ready, done, or stopped as asked.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        use synod_placement::ServiceState::{Done, Ready, Stopped};
        let mut states = self.services.iter().map(|service| service.summary.state);
        states.all(|state| matches!(state, Done | Ready | Stopped))
    }
}
