//! Stores the output of instances in rotating segments, and queries it.
//!
//! Each slot of a service has a directory of numbered segments, `logs/<app>/<service>/<slot>/`. A
//! [`LogWriter`] appends to the newest segment. When that is full, it starts another and deletes the
//! oldest, so logs outlive their instances and stay within [`SegmentLimits`]. A record is one line of
//! text: time, stream, instance and output. An unterminated line is stored in parts.
//!
//! [`LogReader::query`] merges the slots of an app by time and can follow new output. It needs only
//! the files. JSON lines are parsed on reading, so the files hold exactly what was printed.

mod cursor;
mod filter;
mod join;
mod json;
mod line;
mod query;
mod record;
mod segment;
mod segment_reader;
mod tail;
mod writer;

pub use filter::{LevelTracker, LogFilter, trace_id};
pub use line::{LogLevel, LogLine};
pub use query::remote::{ClusterLogs, LogEvent, LogFuture, LogSender, LoggedServices};
pub use query::{LogLines, LogQuery, LogReader};
pub use record::{LogStream, SegmentRecord};
pub use segment::{SegmentLimits, slot_directory};
pub use tail::TailBuffer;
pub use writer::LogWriter;

#[cfg(test)]
mod tests;
