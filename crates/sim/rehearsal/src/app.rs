//! Prepares the copy of an app for a rehearsal, and inspects it afterwards.

pub mod drain;
pub mod exits;
pub mod files;
pub mod killer;
pub mod proxy_routes;
pub mod relay;
pub mod writes;

/// Who calls, as the report says it, and what the task is called.
pub const LOAD: &str = "load";
