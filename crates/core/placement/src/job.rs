//! Jobs: the desired state of services.

use synod_spec::Service;

use crate::{Bindings, DataDirectories, Rollout, TaskRuns};

mod variants;

/// One service of an app, as the store keeps it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job {
    pub app: String,
    pub spec: Service,
    /// A digest of `spec`, the build output and `values_digest`. Instances of another version are
    /// replaced.
    pub version: String,
    /// Incremented by every restart, including those for edited files. Instances with a lower nonce
    /// are replaced.
    pub restart_nonce: u64,
    /// The `restart_nonce` of the last restart that a user requested. Older instances are neither
    /// kept on standby nor allowed to finish.
    pub manual_restart_nonce: u64,
    /// The desired state.
    pub state: JobState,
    /// The environment that the instances inherit. `None` means that of the daemon that starts
    /// them.
    pub environment: Option<CallerEnvRef>,
    /// The data directories, if `spec` has data.
    pub directories: DataDirectories,
    /// The versions of the configurations and secrets that `spec` names.
    pub bindings: Bindings,
    /// A digest of the bound values that only a restart can change. It covers the version numbers
    /// of secrets, never their values.
    pub values_digest: Option<String>,
    /// The version that serves until `rollout` is promoted or reverted. Read it through
    /// [`Job::stable_job`].
    pub stable: Option<Box<Job>>,
    pub rollout: Option<Rollout>,
    /// The last change of the instance count that did not come from the manifest.
    pub scaling: Option<ScalingDecision>,
    pub runs: TaskRuns,
}

/// A change of a service's instance count by `synod scale` or the autoscaler.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScalingDecision {
    pub from: u32,
    pub to: u32,
    pub reason: String,
    /// In milliseconds since the Unix epoch.
    pub at_ms: u64,
}

impl Job {
    /// Returns the only node that can run the job, if it is pinned.
    #[must_use]
    pub fn pinned_node(&self) -> Option<&str> {
        self.environment.as_ref().map(|environment| environment.node.as_str())
    }

    /// Returns whether an instance is replaced elsewhere when its node is drained or lost.
    #[must_use]
    pub fn is_movable(&self) -> bool {
        self.environment.is_none() && !self.spec.has_local_data() && !self.spec.place.per_node
    }
}

/// A reference to the saved environment of the command that applied the manifest. The contents
/// never leave the node that stores them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallerEnvRef {
    /// The id under which the node stores the environment.
    pub id: String,
    /// The node that stores the environment. Instances are placed only there.
    pub node: String,
}

impl CallerEnvRef {
    /// The id that stands for the daemon's own environment. It cannot collide with saved ids, which
    /// are hexadecimal.
    const DAEMON: &str = "daemon";

    /// Returns a reference to the environment of whichever daemon runs on `node`.
    #[must_use]
    pub fn daemon(node: &str) -> Self {
        Self { id: Self::DAEMON.to_owned(), node: node.to_owned() }
    }

    /// Returns whether this came from [`Self::daemon`], and so refers to no saved
    /// environment.
    #[must_use]
    pub fn is_daemon(&self) -> bool {
        self.id == Self::DAEMON
    }
}

/// The desired state of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobState {
    /// Stop the instances, then delete the job.
    Remove,
    Run,
    /// Stop the instances, but keep the job.
    Stop,
}
