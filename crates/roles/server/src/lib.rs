//! The `synod server` process: one store member and its fronts, without apps, agent or gateway.
//!
//! This crate only assembles the parts. It reads the configuration, opens the member, joins the
//! cluster, and serves clients until a signal or a failure stops it.

mod advertised_urls;
pub mod budgets;
mod certificates;
pub mod config;
mod discovery;
pub mod force;
mod fronts;
pub mod identity;
mod native_urls;
pub mod pbft;
mod pending_join;
pub mod restored;
mod run;
mod startup_gate;
mod zookeeper;
pub mod zookeeper_metrics;

pub use identity::{authority_file, issue_certificate, save_name};
pub use run::{ServerShutdown, front_options, run};
