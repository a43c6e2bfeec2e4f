//! Prepares the copy of an app for a rehearsal, and inspects it afterwards.

pub mod drain;
pub mod exits;
pub mod files;
pub mod killer;
pub mod proxy_routes;
pub mod relay;
pub mod writes;

/// The name of the task that runs the user's load command. The report lists it as the caller of
/// that command's requests.
pub const LOAD: &str = "load";
