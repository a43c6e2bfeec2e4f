//! Splitting of POSIX shell command lines.

mod script;
mod words;

pub use script::{Command, has_shell, is_assignment, split_script, unwrap_commands};
pub use words::{WordsError, split_words};
