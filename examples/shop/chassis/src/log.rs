//! Logs JSON lines to standard output. `fields` must be an object.

use std::io::Write;
use std::time::{SystemTime, UNIX_EPOCH};

use serde::Serialize;
use serde_json::Value;

use crate::trace;

/// Logs a normal event.
pub fn info(message: &str, fields: Value) {
    write_line("info", message, fields);
}

/// Logs a problem that the service handles itself.
pub fn warn(message: &str, fields: Value) {
    write_line("warn", message, fields);
}

/// Logs a problem that needs an operator.
pub fn error(message: &str, fields: Value) {
    write_line("error", message, fields);
}

/// Returns milliseconds since the Unix epoch.
pub fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

#[derive(Serialize)]
struct JsonLogLine<'a> {
    ts: u64,
    level: &'a str,
    msg: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    trace_id: Option<String>,
    #[serde(flatten)]
    fields: Value,
}

fn write_line(level: &str, msg: &str, fields: Value) {
    let line = serde_json::to_string(&JsonLogLine {
        ts: now_ms(),
        level,
        msg,
        trace_id: trace::id(),
        fields,
    });
    let line = line.expect("the fields of a line are an object");
    // A closed standard output cannot be reported anywhere, and must not stop the service.
    let _ = writeln!(std::io::stdout(), "{line}");
}
