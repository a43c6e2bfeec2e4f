//! The overlay directories, relative to the workspace root.

/// Contains the known bugs.
pub const FOLDER: &str = "crates/sim/lab/overlays";

/// Contains the overlay that makes a PBFT member Byzantine.
pub const BYZANTINE_FOLDER: &str = "crates/sim/lab/liar";
