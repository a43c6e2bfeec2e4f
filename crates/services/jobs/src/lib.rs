//! Apps, jobs and instances in the store, and the control loop that reconciles them.
//!
//! All state is in the store, so each component can be killed at any time and resume elsewhere.
//!
//! - [`Jobs`] is the client API: plan and apply a manifest, take an app down, restart or stop a
//!   service, read the status.
//! - [`ControlLoop`] turns jobs into instances. Only one loop per cluster is active. It holds the
//!   *epoch*, a key under its lease, and each of its writes is conditional on that key.
//! - A node's agent reads its instances from [`AssignmentWatch`], and reports their status through
//!   [`StatusWriter`].
//! - [`keys`] defines the key layout, and [`mod@format`] the encoding of values.
//!
//! `core/placement` makes the decisions. This crate reads their inputs from the store and writes
//! the results.

mod assignments;
mod caller_env;
mod control;
mod data_binding;
mod error;
mod external;
pub mod format;
mod home;
mod jobs;
pub mod keys;
mod mirror;
mod node_apps;
mod node_filter;
mod plan;
mod record;
mod retained_directories;
mod sources;
mod status;
mod status_watch;
mod status_writer;
mod value_version;
mod version;

pub use assignments::{Assignment, AssignmentChange, AssignmentWatch};
pub use caller_env::CallerEnvironment;
pub use control::{ControlLoop, ControlLoopOptions};
pub use data_binding::{DataBinding, DataSlot};
pub use error::{AppChangeError, AppReadError, ApplyError, NotFoundError};
pub use external::{ExternalEndpoint, ExternalEndpoints};
pub use jobs::{JobValues, Jobs, PreparedApply, PreparedRebind, RunningApps, unchanged_condition};
pub use mirror::{JobsMirror, MirroredApp, Versioned};
pub use node_apps::NodeAppsWatch;
pub use plan::{ApplyPlan, PlanChange, PlanRow, PlanTarget, PlannedRollout, ValueKind, ValueRow};
pub use record::{AppRecord, AppState, ApplyParams, ReleaseContext};
pub use sources::{AppFingerprints, Sources};
pub use status::{AppOverview, AppStatus, InstanceReport, RolloutStatus, ServiceStatus};
pub use status_watch::StatusWatch;
pub use status_writer::{StatusUpdate, StatusWriteError, StatusWriter};
pub use value_version::ValueVersion;
