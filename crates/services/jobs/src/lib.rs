//! Apps, jobs and instances in the store, and the loop that reconciles them.
//!
//! A layer: all state is in the store, and every part below may be killed at any moment and go on
//! elsewhere.
//!
//! - [`Jobs`] is for people and their tools: plan and apply a manifest, take an app down, restart
//!   or stop a service, see how it stands.
//! - [`ControlLoop`] makes instances of jobs. One loop of a cluster does so at a time: it holds the
//!   *epoch*, a key under its lease, and every write of it compares that key.
//! - [`AssignmentWatch`] and [`StatusWriter`] are for a node's agent: what should run here, and what
//!   became of it.
//! - [`keys`] says where everything lives, and [`mod@format`] how it is written.
//!
//! What should change is decided by `core/placement`; this crate carries it to the store and back.

mod assignments;
mod caller_env;
mod control;
mod error;
pub mod format;
mod home;
mod jobs;
pub mod keys;
mod mirror;
mod node_apps;
mod plan;
mod record;
mod retained_directories;
mod sources;
mod status;
mod status_watch;
mod status_writer;
mod version;

pub use assignments::{Assignment, AssignmentChange, AssignmentWatch};
pub use caller_env::CallerEnvironment;
pub use control::{ControlLoop, ControlLoopOptions};
pub use error::{AppChangeError, AppReadError, ApplyError, NotFoundError};
pub use jobs::Jobs;
pub use node_apps::NodeAppsWatch;
pub use plan::{ApplyPlan, PlanChange, PlanRow, PlanTarget};
pub use record::{AppRecord, AppState, ApplyParams};
pub use sources::{AppFingerprints, Sources};
pub use status::{AppOverview, AppStatus, InstanceReport, ServiceStatus};
pub use status_watch::StatusWatch;
pub use status_writer::{StatusUpdate, StatusWriteError, StatusWriter};
