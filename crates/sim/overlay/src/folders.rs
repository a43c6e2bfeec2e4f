//! The folders that hold overlays.

/// Where the overlays lie, from the top of the tree.
pub const FOLDER: &str = "crates/sim/lab/overlays";

/// Where the overlay lies that makes a PBFT member lie.
pub const LIAR_FOLDER: &str = "crates/sim/lab/liar";
