//! Logs, counters, checks and commands across a cluster's nodes.
//!
//! Printed logs and live counters stay on their node. Each [`LocalNode`] serves them under
//! `/v1/local`. A server's [`ClusterView`] merges them for its own fronts, and for the command line
//! under `/v1/view`. Results name the nodes that did not respond. On Kubernetes, a [`PodView`]
//! supplies everything that concerns instances.

mod checks;
mod cluster;
mod exec;
mod local;
mod logs;
mod mesh_report;
mod pods;
mod routes;

pub use cluster::counters::ClusterCounters;
pub use cluster::mesh::ObservedEdges;
pub use cluster::{ClusterView, NodeResponses, PodSource};
pub use exec::{
    EXEC_PROTOCOL, ExecFrame, ExecStart, ExecTarget, INPUT_WINDOW, describe_spawn_error,
};
pub use local::LocalNode;
pub use mesh_report::mesh_report;
pub use pods::PodView;

use synod_rest::{Problem, ProblemKind};

fn internal(error: impl std::fmt::Display) -> Problem {
    Problem::new(ProblemKind::Internal, error.to_string())
}
