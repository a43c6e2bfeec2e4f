//! Reconciliation and placement: computes the changes that make instances match their jobs.
//!
//! All functions are pure. [`reconcile`] compares a job with its instances and returns a plan.
//! [`place`] picks a node for each new instance, or explains why none fits. [`summary`] computes a
//! service's status, which is shown to users and gates the start of its dependents. In a cluster,
//! a [`Placer`] picks the nodes, and a [`LossTracker`] decides when one is lost.
//!
//! Only the control plane writes the desired state ([`Instance`]), and only the node's agent writes
//! the observed state ([`InstanceStatus`]). Instances are immutable: a restart creates a new
//! instance in the same slot. `reconcile` is level-triggered: it reads only the current state, so a
//! lost action is simply planned again.

mod backoff;
mod bindings;
mod cluster;
mod data_group;
mod directories;
mod instance;
mod job;
mod last_resort;
mod local_restart;
mod need;
mod node;
mod observed;
mod place;
mod port_holder;
mod reconcile;
mod reservation;
mod rollout;
mod summary;
mod task_run;

pub use backoff::NEVER_MS;
pub use bindings::{Bindings, ConfigBinding, SecretBinding};
pub use cluster::{
    AbsentNode, Capacity, Cluster, ClusterNode, ClusterView, Demand, LossTracker, Placer, Presence,
    Rejection, SlotBindings, Unplaced,
};
pub use data_group::data_group;
pub use directories::DataDirectories;
pub use instance::{Desired, Exit, ExitCause, Instance, InstanceStatus, Phase};
pub use job::{CallerEnvRef, Job, JobState, ScalingDecision};
pub use last_resort::{ProbeFailure, is_last_resort};
pub use local_restart::local_restart;
pub use need::{VersionRequirement, unmet_reason};
pub use node::{Node, NodeLoad};
pub use observed::ObservedInstance;
pub use place::{PlacementError, PlacementRequest, place};
pub use port_holder::PortHolder;
pub use reconcile::{JobView, ReconcileAction, ReconcilePlan, reconcile};
pub use reservation::Reservation;
pub use rollout::{
    GateReading, Rollout, RolloutPhase, RolloutProgress, RolloutTrack, VersionId, VersionReading,
};
pub use summary::{JobSummary, ServiceState, summary};
pub use task_run::{RunEnd, RunOutcome, TaskRun, TaskRuns};
