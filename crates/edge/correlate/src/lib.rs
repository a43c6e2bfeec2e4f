//! What spans, log records and printed lines tell together.
//!
//! Telemetry keeps the first two and the agent the third. The command line, the admin API and the console all
//! show them as one, and this crate has what they share. It draws nothing.

pub mod details;
mod printable;
mod printed;
mod records;
mod said;
mod tree;

pub use printable::{plain, printable};
pub use printed::{between, names, printed};
pub use records::{APART_MAX_US, as_line, as_lines, drop_printed, is_printed_as, severity};
pub use said::{Said, said_in};
pub use tree::Tree;
