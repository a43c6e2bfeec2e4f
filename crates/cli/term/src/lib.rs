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
pub use local_time::{format_time, format_time_ms, format_time_us};
pub use output::OutputFormat;
pub use prompt::confirm;
pub use size::WindowSize;
pub use table::{Table, TableCell, display_width};
pub use terminal::{ColorChoice, Terminal, Tone, printable};
