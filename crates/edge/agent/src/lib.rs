//! Runs and probes the instances of a node.
//!
//! The agent makes its node match what the control plane wrote under `instances/`: it starts each
//! instance that should run, watches over it, and ends it when it should stop. It writes what it
//! sees under `status/` and nothing else about instances; deciding is reconcile's part.
//!
//! - [`Agent`] is the daemon's side: assignments in, statuses and registrations out.
//! - [`synod_shim`] is the other side: one small process per instance that outlives the daemon, writes the
//!   instance's log and records how it ended.
//! - [`Companion`] keeps a program that the daemon itself needs, under a shim, too.
//! - [`beside()`] runs other programs just as an instance runs.
//! - [`offline`] stops instances without a daemon.

mod agent;
mod applied_files;
mod assignment_record;
mod beside;
mod companion;
mod current_process;
mod environment;
mod last;
mod lost;
pub mod offline;
mod one_line;
mod opentelemetry;
mod pass;
mod probe;
#[cfg(test)]
mod released;
mod remains;
mod run_as;
mod start_check;
mod surroundings;
mod usage;

pub use agent::{Agent, AgentOptions, Error, GatewayProgress};
pub use applied_files::youngest_ms;
pub use beside::beside;
pub use companion::Companion;
pub use environment::{service_environment, service_urls, variable_name};
pub use last::{beside_last, forget};
pub use lost::tell_lost;
pub use pass::{Holder, Passes};
pub use probe::Roster;
pub use run_as::check_users;
pub use surroundings::{
    Call, CallerEnvironment, KeptSurroundings, Reference, instance_environment, references,
};
pub use usage::{InstanceUsage, UsageReader};
