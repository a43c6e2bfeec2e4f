//! Selects the log lines that mention a trace, and the stack traces below them, which do not repeat
//! the id.

use std::collections::HashMap;

use synod_logs::{LogLine, LogStream};

/// A stack trace follows its log line immediately. Lines after a longer gap are unrelated.
const GAP_MAX_US: u64 = 1_000_000;

/// Prefixes of the lines that separate chained exceptions.
const CHAIN_PREFIXES: [&str; 4] = [
    "Caused by",
    "During handling of the above exception",
    "The above exception was the direct cause",
    TRACEBACK,
];
const TRACEBACK: &str = "Traceback (most recent call last)";

/// A stateful filter that must see every line, in order.
pub(crate) struct TraceLineFilter {
    /// Lowercase strings that a line must all contain.
    needles: Vec<String>,
    /// The previous line of each `(instance, is_stderr)`, if it was accepted.
    last_accepted: HashMap<(String, bool), AcceptedLine>,
}

#[derive(Clone, Copy)]
struct AcceptedLine {
    at_us: u64,
    /// Whether a Python traceback still lacks its final line, which is unindented and may name any
    /// exception type.
    is_in_traceback: bool,
}

impl TraceLineFilter {
    pub(crate) fn new(trace: &str, text: Option<&str>) -> Self {
        let needles = [Some(trace), text].into_iter().flatten().map(str::to_ascii_lowercase);
        Self { needles: needles.collect(), last_accepted: HashMap::new() }
    }

    /// Returns whether `line` matches by itself, rather than as a continuation.
    pub(crate) fn matches(&self, line: &LogLine) -> bool {
        let raw = line.raw.as_ref().unwrap_or(&line.text).to_ascii_lowercase();
        self.needles.iter().all(|needle| raw.contains(needle))
    }

    pub(crate) fn accept(&mut self, line: &LogLine) -> bool {
        let key = (line.instance.clone(), line.stream == LogStream::Stderr);
        let last = self.last_accepted.remove(&key);
        let last = last.filter(|last| last.is_continued_by(line));
        if last.is_none() && !self.matches(line) {
            return false;
        }
        let is_in_traceback = line.text.starts_with(TRACEBACK)
            || is_indented(&line.text) && last.is_some_and(|last| last.is_in_traceback);
        self.last_accepted.insert(key, AcceptedLine { at_us: line.at_us, is_in_traceback });
        true
    }
}

impl AcceptedLine {
    fn is_continued_by(self, line: &LogLine) -> bool {
        let text = &line.text;
        let exception_type = text
            .split(':')
            .next()
            .filter(|exception_type| !exception_type.contains(' '))
            .unwrap_or_default();
        let is_stack_line = self.is_in_traceback
            || text.is_empty()
            || is_indented(text)
            || CHAIN_PREFIXES.iter().any(|start| text.starts_with(start))
            || exception_type.ends_with("Error")
            || exception_type.ends_with("Exception");
        let is_recent = line.at_us.saturating_sub(self.at_us) <= GAP_MAX_US;
        line.continued || is_stack_line && is_recent && line.raw.is_none()
    }
}

fn is_indented(text: &str) -> bool {
    text.starts_with(|first: char| first.is_whitespace() || first == '}')
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// In `script`, `+` marks lines to accept and `-` lines to reject. The next letter is the
    /// instance.
    fn check(script: &str) {
        let mut filter = TraceLineFilter::new("4bf9", None);
        for (at_us, row) in script.lines().enumerate() {
            let line = json!({
                "at_us": at_us, "service": "web", "slot": 0, "instance": row[1..2], "stream": "stderr",
                "text": row[2..],
            });
            let line = serde_json::from_value(line).expect("a line");
            assert_eq!(filter.accept(&line), row.starts_with('+'), "{row}");
        }
    }

    #[test]
    fn includes_stack_trace_after_match() {
        check(
            "+aERROR cannot price trace=4BF9
+aTraceback (most recent call last):
-b  of another instance
+a  File \"p.py\", line 10, in bad
+ashop.Sold: out
+a
+aDuring handling of the above exception, another exception occurred:
+a
+aTraceback (most recent call last):
+a  File \"p.py\", line 12, in bad
+aValueError: invalid literal
-aINFO GET /bad 500
-aTraceback (most recent call last):
-a  File \"p.py\", line 13, in other",
        );
        check(
            "+aERROR [4bf9] failed
+ajava.lang.IllegalStateException: no
+a\tat shop.Main.run(Main.java:7)
+aCaused by: java.io.IOException
-aERROR [77aa] failed
-a\tat shop.Main.run(Main.java:7)",
        );
    }
}
