//! Collects the facts for `synod why` and runs the checks of `synod doctor`.

pub mod disks;
pub mod doctor;
pub mod mesh;
pub mod stalled;
pub mod why;

/// Output and requests older than this are ignored.
const RECENT_WINDOW: std::time::Duration = std::time::Duration::from_secs(600);
