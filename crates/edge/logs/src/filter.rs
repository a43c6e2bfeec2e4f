//! Which lines a query wants by what they say.

use crate::line::{LogLevel, LogLine};
use crate::record::LogStream;

/// How far into a plain line its level is looked for: behind the time, the process and the logger's name.
const HEAD_BYTES: usize = 120;

/// What a line has to say to be wanted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogFilter {
    /// Only lines at least as important. Those that tell no level are not wanted.
    pub level: Option<LogLevel>,
    /// Only lines with this text in them, in either case of ASCII.
    pub text: Option<String>,
    /// Only lines that name this trace; see [`trace_id`].
    pub trace: Option<String>,
}

/// The trace that a word names: 32 hexadecimal digits, alone or in a `traceparent`. In lower case.
#[must_use]
pub fn trace_id(word: &str) -> Option<String> {
    let ([id] | [_, id, _, _]) = word.split('-').collect::<Vec<_>>()[..] else { return None };
    let is_id = id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_id.then(|| id.to_ascii_lowercase())
}

/// The levels of the last lines of a slot: what is indented under a line is as important as that.
#[derive(Debug, Default)]
pub(crate) struct LevelTracker {
    last: Vec<(String, LogStream, Option<LogLevel>)>,
}

impl LogFilter {
    pub(crate) fn matches(&self, levels: &mut LevelTracker, line: &LogLine) -> bool {
        // Every line is looked at, for the sake of those that follow it.
        let level = self.level.is_some().then(|| levels.track(line)).flatten();
        let printed = line.raw.as_ref().unwrap_or(&line.text);
        self.level.is_none_or(|min| level.is_some_and(|level| level >= min))
            && [&self.text, &self.trace]
                .into_iter()
                .flatten()
                .all(|text| contains_ignore_ascii_case(printed, text))
    }

    /// Whether every line is wanted.
    pub(crate) fn is_empty(&self) -> bool {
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
        let index = self.last.iter().position(is_same).unwrap_or_else(|| {
            // The slot's instances come one after the other, so the others have ended.
            self.last.retain(|(instance, ..)| *instance == line.instance);
            self.last.push((line.instance.clone(), line.stream, None));
            self.last.len() - 1
        });
        let last = &mut self.last[index].2;
        if line.level.is_some() || !is_continuation(&line.text) {
            *last = line.level.or_else(|| detect_level(&line.text));
        }
        *last
    }
}

impl LogLine {
    /// The level that it tells by itself, in a field or in its first words.
    #[must_use]
    pub fn detected_level(&self) -> Option<LogLevel> {
        self.level.or_else(|| detect_level(&self.text))
    }
}

/// Whether a plain line belongs to the one before it.
fn is_continuation(text: &str) -> bool {
    const POSTGRES_CONTINUATIONS: [&str; 5] =
        [" CONTEXT: ", " DETAIL: ", " HINT: ", " QUERY: ", " STATEMENT: "];
    let is_indented = text.starts_with(|first: char| first.is_whitespace() || first == '}');
    is_indented || text.is_empty() || POSTGRES_CONTINUATIONS.iter().any(|word| text.contains(word))
}

/// The level that a plain line tells: `ERROR`, `[error]`, `level=error`, `error:`, or an exception's name at its start.
fn detect_level(text: &str) -> Option<LogLevel> {
    let end = (0..=text.len().min(HEAD_BYTES)).rev().find(|end| text.is_char_boundary(*end))?;
    let head = &text[..end];
    let first = head.split([' ', ':', '(']).next().unwrap_or_default();
    if first.contains("Error") || first.contains("Exception") || first == "Traceback" {
        return Some(LogLevel::Error);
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
        // A colour ends with an m.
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

/// Whether the text is there, in either case of ASCII.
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
