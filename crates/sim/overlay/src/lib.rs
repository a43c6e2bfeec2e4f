//! Defines known bugs as small patch files, so that production code contains none of them.
//!
//! An [`Overlay`] identifies code in a core crate by a unique snippet and gives its buggy
//! replacement. [`apply()`] writes both versions into the source, behind a runtime switch keyed by
//! the bug's id. `cargo xtask mutants` builds a copy of the tree patched this way, so one build
//! contains all bugs and each run selects one.

mod apply;
mod bug_id;
mod error;
mod folders;
mod overlay;
pub mod switch;

pub use apply::{apply, switch_on};
pub use bug_id::BugId;
pub use error::{OverlayError, OverlayErrorKind};
pub use folders::{BYZANTINE_FOLDER, FOLDER};
pub use overlay::{CodeAddition, CodeReplacement, Overlay, read_all};
