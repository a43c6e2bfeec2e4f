//! Prepares the copy of an app for a rehearsal, and inspects it afterwards.

pub mod drain;
pub mod exits;
pub mod files;
pub mod killer;
pub mod proxy_routes;
pub mod relay;
pub mod writes;

/// The name of the load task, and of its caller in the report.
pub const LOAD: &str = "load";
