//! Splitting and quoting of POSIX shell command lines. Nothing is expanded or executed.
//!
//! [`Lexer`] handles quotes, escapes and comments. Three functions build on it: [`split_words`]
//! for a command that runs without a shell, [`split_script`] for the programs that a script runs,
//! and [`input_words`] for the files that it may read.

mod command;
mod inputs;
mod lexer;
mod quote;
mod script;
mod words;
mod wrapper;

pub use command::{SimpleCommand, is_assignment};
pub use inputs::input_words;
pub use lexer::{Dialect, Lexer, ShellToken};
pub use quote::{quote, quote_if_needed};
pub use script::split_script;
pub use words::{SplitWordsError, split_words};
pub use wrapper::{has_shell, unwrap_commands};
