//! Known bugs as small files, so that production code holds none of them.
//!
//! An [`Overlay`] names a place in a core by a text that occurs there once, and says what a bug makes
//! of it. [`apply()`] writes both into the source, the bug behind the switch of its number. `cargo xtask
//! mutants` does that to a copy of the tree and builds the copy: one build holds all bugs, and a run
//! selects one.

mod apply;
mod bug_id;
mod error;
mod folders;
mod overlay;
pub mod switch;

pub use apply::{apply, switch_on};
pub use bug_id::BugId;
pub use error::{OverlayError, OverlayErrorKind};
pub use folders::{FOLDER, LIAR_FOLDER};
pub use overlay::{CodeAddition, CodeReplacement, Overlay, read_all};
