//! A member of a cluster as a process: the store with its fronts, without apps, agent or gateway.
//!
//! It decides nothing: it reads its configuration, opens the member, joins it to the others, serves
//! clients, and waits for a reason to end.

pub mod budgets;
mod certificates;
pub mod config;
pub mod force;
mod fronts;
pub mod identity;
mod joined;
mod native_urls;
pub mod party;
mod probes;
pub mod restored;
mod run;
mod whereabouts;

pub use identity::{authority_file, certify, keep_name};
pub use run::{Shutdown, front_options, run};
