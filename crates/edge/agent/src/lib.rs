//! Runs and probes the instances of a node.
//!
//! The agent makes its node match the desired state under the store's `instances/` prefix: it
//! starts, monitors and stops instances, and reports their status under `status/`. It does not
//! decide which instances run; [`synod_placement::reconcile`] does.
//!
//! - [`Agent`] runs in the daemon. It reads assignments, and writes statuses and registrations.
//! - [`synod_shim`] is one small process per instance. It outlives the daemon, writes the
//!   instance's log and records its exit.
//! - [`SystemProcess`] runs a program that the daemon itself needs, also under a shim.
//! - [`instance_command()`] runs other programs in an instance's environment.
//! - [`ValueSource`] provides the configurations and secrets that instances get.
//! - [`offline`] stops instances without a daemon.

mod agent;
mod applied_files;
mod assignment_record;
mod caller_env;
mod container;
mod container_spec;
mod current_process;
mod environment;
mod instance_command;
mod last_start;
mod limits;
mod lost;
mod mesh_support;
mod moved_data;
mod node_attributes;
pub mod offline;
mod one_line;
mod probe;
mod process_set;
#[cfg(test)]
mod released;
mod reload;
mod resolved_service;
mod run_as;
mod slot_data;
mod slot_paths;
mod start_check;
mod system_process;
mod token;
mod usage;
mod values;
mod volumes;

pub use agent::{Agent, AgentOptions, Error, GatewayProgress, report_liveness};
pub use applied_files::latest_change_ms;
pub use caller_env::{
    ApplyCaller, EnvReference, EnvironmentStore, RollbackCaller, RollbackEnvironmentError,
    SuppliedEnvironment, instance_environment, references,
};
pub use environment::{service_environment, service_urls, variable_name};
pub use instance_command::{instance_command, instance_variables};
pub use last_start::{
    last_instance_command, last_instance_variables, remove_start_records, restore_values,
};
pub use lost::report_lost_instances;
pub use mesh_support::missing_mesh_support;
pub use moved_data::MovedData;
pub use probe::{ProbeRegistry, check_grpc_health};
pub use resolved_service::{ProgramSource, SHARED_IMAGES_LINK};
pub use run_as::check_users;
pub use slot_data::LockedSlotData;
pub use slot_paths::SlotPaths;
pub use system_process::SystemProcess;
pub use token::{TokenOwner, TokenRegistry};
pub use usage::{InstanceUsage, UsageReader};
pub use values::{EnvTable, ValueSource, ValuesRemovedError};
pub use volumes::AppVolumes;
