//! Terminal output, tables, prompts and exit codes.

mod canvas;
mod exit;
mod local_time;
mod output;
mod progress;
mod prompt;
mod size;
mod table;
mod terminal;

pub use canvas::Canvas;
pub use exit::Exit;
pub use local_time::{moment, moment_ms, moment_us};
pub use output::Output;
pub use prompt::is_sure;
pub use size::Size;
pub use table::{Cell, Table, columns};
pub use terminal::{ColorChoice, Terminal, Tone, printable};
