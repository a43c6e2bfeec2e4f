//! A member of a cluster as a process: the store with its fronts, without apps, agent or gateway.
//!
//! It decides nothing: it reads its configuration, opens the member, joins it to the others, serves
//! clients, and waits for a reason to end.

mod advertised_urls;
pub mod budgets;
mod certificates;
pub mod config;
pub mod force;
mod fronts;
pub mod identity;
mod native_urls;
pub mod party;
mod pending_join;
pub mod restored;
mod run;
mod startup_gate;

pub use identity::{authority_file, issue_certificate, save_name};
pub use run::{ServerShutdown, front_options, run};
