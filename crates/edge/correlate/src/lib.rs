//! Correlates spans, SDK log records and the output of processes.
//!
//! The telemetry store holds the first two and the agent the third. The command line, the admin API
//! and the console show them together, and this crate has their shared logic. It does no rendering.

pub mod details;
mod line_search;
mod printable;
mod records;
mod span_message;
mod tree;

pub use line_search::{lines_between, mentions, trace_lines};
pub use printable::{plain_text, printable};
pub use records::{DUPLICATE_WINDOW_US, as_line, as_lines, drop_printed, is_printed_as, severity};
pub use span_message::{SpanMessage, messages_by_span};
pub use tree::SpanTree;
