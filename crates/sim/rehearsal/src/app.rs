//! Prepares the copy of an app for a rehearsal, and inspects it afterwards.

pub mod aftermath;
pub mod detours;
pub mod exits;
pub mod files;
pub mod relay;
pub mod victims;
pub mod writes;

/// Who calls, as the report says it, and what the task is called.
pub const LOAD: &str = "load";
