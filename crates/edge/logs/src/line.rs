//! Log lines as readers see them, with JSON lines parsed into fields.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

use crate::record::{LogStream, SegmentRecord};

/// A line of an instance's output.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "LogLine"))]
#[serde(remote = "Self")]
pub struct LogLine {
    /// The time it was printed, in microseconds since the Unix epoch.
    pub at_us: u64,
    /// The service.
    pub service: String,
    /// The slot.
    pub slot: u32,
    /// The instance.
    pub instance: String,
    /// The stream it was printed to.
    pub stream: LogStream,
    /// The printed text, or the message of a JSON line. Invalid UTF-8 is replaced.
    pub text: String,
    /// The level of a JSON line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level: Option<LogLevel>,
    /// The other fields of a JSON line.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub fields: BTreeMap<String, Value>,
    /// Whether the line is incomplete or too long, and continues in the instance's next line on the
    /// same stream.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub continues: bool,
    /// Whether the line continues the instance's previous line on the same stream.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub continued: bool,
    /// The original text of a JSON line. It is not serialized.
    #[serde(skip)]
    pub raw: Option<String>,
    /// Whether `raw` is serialized in place of `text` and `fields`. Release 0.2.0 splits only
    /// objects with `message` or `msg`, so scripts parse the `text` of all others.
    #[serde(skip)]
    pub serializes_raw: bool,
}

impl Serialize for LogLine {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Some(raw) = self.raw.as_ref().filter(|_| self.serializes_raw) else {
            return Self::serialize(self, serializer);
        };
        let whole = Self { text: raw.clone(), fields: BTreeMap::new(), ..self.clone() };
        Self::serialize(&whole, serializer)
    }
}

impl<'de> Deserialize<'de> for LogLine {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let line = Self::deserialize(deserializer)?;
        if line.level.is_none() || !line.fields.is_empty() || !line.text.starts_with('{') {
            return Ok(line);
        }
        let mut split = line.clone();
        split.parse_json();
        Ok(if split.serializes_raw && split.level == line.level { split } else { line })
    }
}

/// The severity of a line, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "LogLevel"))]
#[serde(rename_all = "kebab-case")]
pub enum LogLevel {
    /// Step-by-step detail.
    Trace,
    /// Detail for debugging.
    Debug,
    /// Normal operation.
    Info,
    /// A possible problem.
    Warn,
    /// A failure.
    Error,
}

impl LogLevel {
    /// Parses the level names of common logging libraries.
    #[must_use]
    pub fn parse(word: &str) -> Option<Self> {
        Some(match word.to_ascii_lowercase().as_str() {
            "trace" | "verbose" => Self::Trace,
            "debug" | "dbug" => Self::Debug,
            "info" | "information" | "notice" => Self::Info,
            "warn" | "warning" => Self::Warn,
            "alert" | "critical" | "crit" | "emerg" | "emergency" | "error" | "err" | "fatal"
            | "panic" => Self::Error,
            _ => return None,
        })
    }
}

impl LogLine {
    /// Creates a line from a record. Only complete lines are parsed as JSON.
    #[must_use]
    pub fn new(service: &str, slot: u32, record: &SegmentRecord<'_>, continued: bool) -> Self {
        let mut line = Self {
            at_us: record.at_us,
            service: service.to_owned(),
            slot,
            instance: record.instance.to_owned(),
            stream: record.stream,
            text: String::from_utf8_lossy(record.line).into_owned(),
            level: None,
            fields: BTreeMap::new(),
            continues: record.continues,
            continued,
            raw: None,
            serializes_raw: false,
        };
        if !line.continues && !line.continued {
            line.parse_json();
        }
        line
    }

    /// Creates a notice from Synod itself.
    pub(crate) fn notice(service: &str, slot: u32, at_us: u64, instance: &str, text: &str) -> Self {
        let (stream, continues, line) = (LogStream::Synod, false, text.as_bytes());
        Self::new(service, slot, &SegmentRecord { at_us, stream, continues, instance, line }, false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(printed: &str) -> LogLine {
        let record = SegmentRecord {
            at_us: 7,
            stream: LogStream::Stdout,
            continues: false,
            instance: "web-0-1",
            line: printed.as_bytes(),
        };
        LogLine::new("web", 0, &record, false)
    }

    #[test]
    fn parses_json_object_with_message() {
        let line = read(r#"{"level":"WARN","msg":"slow","took_ms":812,"at":{"x":1}}"#);
        assert_eq!((line.text.as_str(), line.level), ("slow", Some(LogLevel::Warn)));
        assert_eq!(line.fields["took_ms"], 812);
        assert_eq!(line.fields.len(), 2);
        assert!(line.raw.is_some_and(|printed| printed.starts_with(r#"{"level":"WARN""#)));
        let line = read(r#"{"severity":50,"message":"gone"}"#);
        assert_eq!((line.text.as_str(), line.level), ("gone", Some(LogLevel::Error)));
        assert!(line.fields.is_empty());
    }

    #[test]
    fn leaves_other_lines_unchanged() {
        for printed in
            ["plain", "{not json}", r#"{"event":"click"}"#, r#"{"msg":"a"} b"#, r#"["msg"]"#, ""]
        {
            let line = read(printed);
            assert_eq!((line.text.as_str(), line.level), (printed, None));
            assert!(line.fields.is_empty());
        }
        let odd = read(r#"{"level":"purple","msg":"hello"}"#);
        assert_eq!((odd.level, &odd.fields["level"]), (None, &Value::from("purple")));
    }
}
