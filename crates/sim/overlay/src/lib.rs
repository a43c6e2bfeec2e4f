//! Known bugs as small files, so that production code holds none of them.
//!
//! An [`Overlay`] names a place in a core by a text that occurs there once, and says what a bug makes
//! of it. [`lay()`] writes both into the source, the bug behind the switch of its number. `cargo xtask
//! mutants` does that to a copy of the tree and builds the copy: one build holds all bugs, and a run
//! selects one.

mod error;
mod folders;
mod lay;
mod number;
mod overlay;
pub mod switch;

pub use error::{OverlayError, Problem};
pub use folders::{FOLDER, LIAR_FOLDER};
pub use lay::{lay, switch_on};
pub use number::Number;
pub use overlay::{Addition, Overlay, Place, read_all};
