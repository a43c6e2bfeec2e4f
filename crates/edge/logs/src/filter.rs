//! Filters log lines by level, text and trace.

use serde::{Deserialize, Serialize};

use crate::line::{LogLevel, LogLine};
use crate::record::LogStream;

/// The length of the prefix in which a plain line's level is searched. It allows for a time, a
/// process id and a logger name.
const HEAD_BYTES: usize = 120;

/// Conditions on the content of a line.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogFilter {
    /// The minimum level. Lines without a level do not match.
    pub level: Option<LogLevel>,
    /// Text that the line must contain, ignoring ASCII case.
    pub text: Option<String>,
    /// A trace id that the line must contain; see [`trace_id`].
    pub trace: Option<String>,
}

/// Parses a trace id of 32 hex digits, alone or in a `traceparent`, and returns it in lowercase.
#[must_use]
pub fn trace_id(word: &str) -> Option<String> {
    let ([id] | [_, id, _, _]) = word.split('-').collect::<Vec<_>>()[..] else { return None };
    let is_id = id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_id.then(|| id.to_ascii_lowercase())
}

/// Tracks the last level in each stream of a slot, which continuation lines inherit.
#[derive(Debug, Default)]
pub struct LevelTracker {
    last_levels: Vec<(String, LogStream, Option<LogLevel>)>,
}

impl LogFilter {
    pub(crate) fn matches(&self, levels: &mut LevelTracker, line: &LogLine) -> bool {
        // Track every line, even one that does not match, because later lines may inherit its
        // level.
        let level = self.level.is_some().then(|| levels.track(line)).flatten();
        let printed = line.raw.as_ref().unwrap_or(&line.text);
        self.level.is_none_or(|min| level.is_some_and(|level| level >= min))
            && [&self.text, &self.trace]
                .into_iter()
                .flatten()
                .all(|text| contains_ignore_ascii_case(printed, text))
    }

    /// Returns whether the filter matches every line.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl LevelTracker {
    fn track(&mut self, line: &LogLine) -> Option<LogLevel> {
        if line.stream == LogStream::Synod {
            return Some(LogLevel::Warn);
        }
        let is_same = |(instance, stream, _): &(String, LogStream, _)| {
            *instance == line.instance && *stream == line.stream
        };
        let index = self.last_levels.iter().position(is_same).unwrap_or_else(|| {
            // A slot's instances run one after another, so the others have exited.
            self.last_levels.retain(|(instance, ..)| *instance == line.instance);
            self.last_levels.push((line.instance.clone(), line.stream, None));
            self.last_levels.len() - 1
        });
        let last = &mut self.last_levels[index].2;
        if line.level.is_some() || !is_continuation(&line.text) {
            *last = line.level.or_else(|| detect_level(&line.text));
        }
        *last
    }
}

impl LogLine {
    /// Returns the line's own level, from its JSON fields or the start of its text.
    #[must_use]
    pub fn detected_level(&self) -> Option<LogLevel> {
        self.level.or_else(|| detect_level(&self.text))
    }
}

/// Returns whether a plain line continues the previous message.
fn is_continuation(text: &str) -> bool {
    const POSTGRES_CONTINUATIONS: [&str; 5] =
        [" CONTEXT: ", " DETAIL: ", " HINT: ", " QUERY: ", " STATEMENT: "];
    let is_indented = text.starts_with(|first: char| first.is_whitespace() || first == '}');
    is_indented || text.is_empty() || POSTGRES_CONTINUATIONS.iter().any(|word| text.contains(word))
}

/// Detects a plain line's level from `ERROR`, `[error]`, `level=error`, `error:`, or a leading
/// exception name.
fn detect_level(text: &str) -> Option<LogLevel> {
    let end = (0..=text.len().min(HEAD_BYTES)).rev().find(|end| text.is_char_boundary(*end))?;
    let head = without_url_queries(&text[..end]);
    let first = head.split([' ', ':', '(']).next().unwrap_or_default();
    if first.contains("Error") || first.contains("Exception") || first == "Traceback" {
        return Some(LogLevel::Error);
    }
    // .NET's console logger starts an entry with four letters and a colon.
    match head.split_once(": ") {
        Some(("fail", _)) => return Some(LogLevel::Error),
        Some(("trce", _)) => return Some(LogLevel::Trace),
        Some((word @ ("crit" | "warn" | "info" | "dbug"), _)) => return LogLevel::parse(word),
        _ => {}
    }
    if let Some((_, level)) = head.split_once("level=") {
        let word = level.split([' ', '"']).find(|word| !word.is_empty())?;
        return LogLevel::parse(word);
    }
    let mut before = ' ';
    let mut words = head.split_inclusive(|character: char| !character.is_ascii_alphabetic());
    words.find_map(|part| {
        let word = part.trim_end_matches(|character: char| !character.is_ascii_alphabetic());
        let after = part[word.len()..].chars().next().unwrap_or(' ');
        let preceding = std::mem::replace(&mut before, after);
        // Strip the `m` that ends an ANSI colour code just before the level.
        let upper = word.trim_start_matches('m');
        let is_upper = upper.len() > 2 && upper.bytes().all(|byte| byte.is_ascii_uppercase());
        match word {
            _ if is_upper => match upper {
                "LOG" => Some(LogLevel::Info),
                upper => LogLevel::parse(upper),
            },
            _ if preceding == '[' && after == ']' => LogLevel::parse(word),
            "error" | "fatal" | "panic" | "warning" if after == ':' => LogLevel::parse(word),
            _ => None,
        }
    })
}

/// Removes each `?` and the rest of its word, since `GET /logs?level=error` is no error.
fn without_url_queries(text: &str) -> String {
    let mut parts = text.split('?');
    let first = parts.next();
    let rest = parts.filter_map(|part| Some(&part[part.find([' ', '\t', '"'])?..]));
    first.into_iter().chain(rest).collect()
}

fn contains_ignore_ascii_case(line: &str, text: &str) -> bool {
    let mut windows = line.as_bytes().windows(text.len().max(1));
    text.is_empty() || windows.any(|window| window.eq_ignore_ascii_case(text.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_level_of_plain_lines() {
        use LogLevel::{Error, Info, Warn};
        for (text, level) in [
            ("2026-12-24 15:57:19.523 UTC [29411] ERROR:  could not extend file", Some(Error)),
            ("2026-12-24 15:57:18.721 UTC [29354] LOG:  listening", Some(Info)),
            ("2026/12/24 15:57:29 [emerg] 30133#30133: bind() failed", Some(Error)),
            ("2026-12-24T15:59:22.179014Z 0 [Warning] [MY-010068] [Server] CA", Some(Warn)),
            ("[2026-12-24 15:57:40 +0000] [31260] [ERROR] Connection in use", Some(Error)),
            ("INFO:     Started server process [31222]", Some(Info)),
            ("\x1b[31mERROR\x1b[0m gone", Some(Error)),
            ("time=2026-12-24T15:57:40Z level=warn msg=late", Some(Warn)),
            ("psql: error: connection to server failed", Some(Error)),
            ("redis.exceptions.AuthenticationError: no", Some(Error)),
            ("Exception in thread \"main\" java.lang.OutOfMemoryError", Some(Error)),
            ("127.0.0.1 - - [24/Dec/2026 15:57:12] \"GET /error HTTP/1.1\" 200 -", None),
            (r#"{"referer":"/a?detected_level=error","status":200}"#, None),
            ("GET /orders?page=2&status=ERROR 200", None),
            ("ERROR GET /logs?level=debug failed", Some(Error)),
            ("url=/logs?level=error level=info", Some(Info)),
            ("fail: Microsoft.AspNetCore.Server.Kestrel[13]", Some(Error)),
            ("warn: Shop.Orders[0]", Some(Warn)),
            ("no error here", None),
            ("", None),
        ] {
            assert_eq!(detect_level(text), level, "{text}");
        }
    }

    #[test]
    fn parses_trace_id_and_traceparent() {
        let id = "4bf92f3577b34da6a3ce929d0e0e4736";
        assert_eq!(trace_id(&id.to_uppercase()).as_deref(), Some(id));
        assert_eq!(trace_id(&format!("00-{id}-00f067aa0ba902b7-01")).as_deref(), Some(id));
        for word in ["", "7", "web", "4bf92f3577b34da6a3ce929d0e0e473g"] {
            assert_eq!(trace_id(word), None);
        }
    }
}
