//! What SDKs logged and nobody printed, for `synod logs`: an SDK's handler often takes the place of the
//! one that prints.

use std::collections::HashSet;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::Value;
use synod_agent::log::{Level, LogLine, LogQuery, LogReader, Stream};
use synod_telemetry::{Log, LogPage};

use super::{LOOK_EVERY, ago_us, details};
use crate::client::{Client, escaped};
use crate::terminal::printable;

/// So many are asked for at once, of the app or of each service that is named.
const PAGE: usize = 5000;

/// What was printed is shown without them when the daemon takes longer.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// A record and the line that was printed of it are at most so far apart, in microseconds.
const APART_MAX_US: u64 = 2_000_000;

/// New records are looked for among those that were logged so recently. SDKs send them within seconds.
const FOLLOWED: Duration = Duration::from_secs(30);

/// Finds the records that a query means, each once.
pub(in crate::command) struct Records {
    client: Client,
    reader: LogReader,
    query: LogQuery,
    /// What the last look found, by time, instance and text.
    seen: HashSet<(u64, String, String)>,
    /// Whether there are older ones than were found.
    pub(in crate::command) is_cut: bool,
}

impl Records {
    pub(in crate::command) fn new(client: Client, reader: LogReader, query: LogQuery) -> Self {
        Self { client, reader, query, seen: HashSet::new(), is_cut: false }
    }

    /// Those that are there now, the oldest first.
    pub(in crate::command) async fn so_far(&mut self) -> Result<Vec<Log>> {
        self.look(0).await
    }

    /// Whether there is one at all, printed or not.
    pub(in crate::command) async fn is_any(&mut self) -> bool {
        let asked = tokio::time::timeout(ANSWER_MAX, self.ask(0, 1)).await;
        matches!(asked, Ok(Ok(logs)) if !logs.is_empty())
    }

    /// Leaves out those before this millisecond, also when following.
    pub(in crate::command) fn begin_at(&mut self, since_ms: u64) {
        self.query.since_ms = self.query.since_ms.max(Some(since_ms));
    }

    /// Waits for new ones.
    pub(in crate::command) async fn next(&mut self) -> Result<Vec<Log>> {
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let found = self.look(ago_us(FOLLOWED)).await?;
            if !found.is_empty() {
                return Ok(found);
            }
        }
    }

    async fn look(&mut self, since_us: u64) -> Result<Vec<Log>> {
        // What was printed needs no daemon.
        let Ok(Ok(mut logs)) = tokio::time::timeout(ANSWER_MAX, self.ask(since_us, PAGE)).await
        else {
            return Ok(Vec::new());
        };
        let key = |log: &Log| (log.at_us, log.instance.clone(), log.text.clone());
        let seen = std::mem::replace(&mut self.seen, logs.iter().map(key).collect());
        logs.retain(|log| !seen.contains(&key(log)));
        logs.sort_by_key(|log| log.at_us);
        self.unprinted(logs).await.context("the logs cannot be read")
    }

    async fn ask(&mut self, since_us: u64, limit: usize) -> Result<Vec<Log>> {
        let since_us = since_us.max(self.query.since_ms.unwrap_or(0) * 1000);
        let LogQuery { app, services, filter, .. } = &self.query;
        let mut path = format!("/v1/logs?app={}&since_us={since_us}&limit={limit}", escaped(app));
        let severity = filter.level.map(|level| severity(level).to_string());
        for (name, value) in
            [("severity", &severity), ("text", &filter.text), ("trace", &filter.trace)]
        {
            path.extend(value.iter().map(|value| format!("&{name}={}", escaped(value))));
        }
        let of_service = |service: &String| format!("{path}&service={}", escaped(service));
        let paths: Vec<String> = if services.is_empty() {
            vec![path.clone()]
        } else {
            services.iter().map(of_service).collect()
        };
        let mut logs = Vec::new();
        for path in paths {
            let page: LogPage = self.client.get(&path).await?;
            self.is_cut |= page.next_until_us.is_some() || page.searched_since_us.is_some();
            logs.extend(page.logs);
        }
        Ok(logs)
    }

    /// Leaves out those that the query finds among the printed lines, too.
    async fn unprinted(&self, mut logs: Vec<Log>) -> std::io::Result<Vec<Log>> {
        let Some(first) = logs.first() else { return Ok(logs) };
        let since_ms = Some(first.at_us.saturating_sub(APART_MAX_US) / 1000);
        let query = LogQuery { since_ms, tail: None, follow: false, ..self.query.clone() };
        let mut lines = self.reader.query(query)?;
        while let Some(until_us) = logs.last().map(|log| log.at_us.saturating_add(APART_MAX_US))
            && let Some(line) = lines.next().await?
            && line.at_us <= until_us
        {
            let from =
                logs.partition_point(|log| log.at_us.saturating_add(APART_MAX_US) < line.at_us);
            let is_near = |log: &&Log| log.at_us <= line.at_us + APART_MAX_US;
            // `INFO order paid` has the records `order` and `order paid` in it, and is the longer one.
            let mut same: Option<(usize, usize)> = None;
            for (place, log) in logs[from..].iter().take_while(is_near).enumerate() {
                if same.is_none_or(|(_, len)| len < log.text.len()) && is_printed_as(log, &line) {
                    same = Some((place, log.text.len()));
                }
            }
            if let Some((place, _)) = same {
                logs.remove(from + place);
            }
        }
        Ok(logs)
    }
}

/// Whether the line says what the record says. A plain one has a time, a level or more around its message.
pub(super) fn is_printed_as(log: &Log, line: &LogLine) -> bool {
    let is_plain = line.fields.is_empty() && line.level.is_none();
    let first = log.text.lines().next().filter(|first| !first.is_empty());
    line.service == log.service
        && (line.text == log.text || is_plain && first.is_some_and(|it| has_words(&line.text, it)))
}

/// Whether `words` stand in `text`, colours aside, and not as a part of longer words.
fn has_words(text: &str, words: &str) -> bool {
    if text.contains('\x1b') || words.contains('\x1b') {
        return has_words(&printable(text, false), &printable(words, false));
    }
    let is_letter = |one: char| one.is_alphanumeric() || one == '_';
    let is_joined =
        |left: &str, right: &str| left.ends_with(is_letter) && right.starts_with(is_letter);
    !words.is_empty()
        && text.match_indices(words).any(|(at, _)| {
            !is_joined(&text[..at], words) && !is_joined(words, &text[at + words.len()..])
        })
}

/// A record as a printed line, with all of its attributes.
pub(in crate::command) fn as_json(log: &Log) -> Result<String> {
    let mut line = line(log, log.text.clone());
    line.fields.extend(log.attributes.clone());
    let mut line = serde_json::to_value(line)?;
    line["stream"] = "otlp".into();
    Ok(line.to_string())
}

/// A record as a logger would have printed it, with its further lines and an exception's stack below.
pub(in crate::command) fn as_lines(log: &Log) -> Vec<LogLine> {
    let thrown = details::thrown(&log.attributes).map(|thrown| format!(": {thrown}"));
    let fields = details::fields(&log.attributes);
    let first = split(&log.text).next().unwrap_or_default();
    // An exception's message may have several lines too.
    let said = format!("{first}{}", thrown.unwrap_or_default());
    let mut said = split(&said);
    let head = line(log, format!("{}{fields}", said.next().unwrap_or_default()));
    let stack = log.attributes.get("exception.stacktrace").and_then(Value::as_str);
    let below = |text: &str| LogLine {
        level: None,
        fields: Default::default(),
        ..line(log, text.to_owned())
    };
    let rest = said.chain(split(&log.text).skip(1)).chain(split(stack.unwrap_or_default()));
    std::iter::once(head).chain(rest.map(below)).collect()
}

/// The lines of a text. A carriage return ends one too: what stands before it in a line is not shown.
fn split(text: &str) -> impl Iterator<Item = &str> {
    text.lines().flat_map(|line| line.trim_end_matches('\r').split('\r'))
}

fn line(log: &Log, text: String) -> LogLine {
    const LEVELS: [Level; 5] = [Level::Error, Level::Warn, Level::Info, Level::Debug, Level::Trace];
    // Instances are called SERVICE-SLOT-NUMBER.
    let slot = log.instance.rsplit('-').nth(1).and_then(|slot| slot.parse().ok());
    let trace = log.trace_id.map(|id| ("trace_id".to_owned(), id.to_string().into()));
    LogLine {
        at_us: log.at_us,
        service: log.service.clone(),
        slot: slot.unwrap_or_default(),
        instance: log.instance.clone(),
        stream: Stream::Stdout,
        text,
        level: LEVELS.into_iter().find(|level| severity(*level) <= log.severity),
        fields: trace.into_iter().collect(),
        continues: false,
        continued: false,
        printed: None,
    }
}

/// Where a level begins among OTLP's numbers.
fn severity(level: Level) -> u8 {
    match level {
        Level::Trace => 1,
        Level::Debug => 5,
        Level::Info => 9,
        Level::Warn => 13,
        Level::Error => 17,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn record(text: &str) -> Log {
        let log = json!({
            "at_us": 1, "app": "shop", "service": "web", "instance": "web-0-1", "severity": 9,
            "level": "INFO", "text": text, "attributes": {},
        });
        serde_json::from_value(log).expect("a record")
    }

    #[test]
    fn a_record_is_found_anywhere_in_a_line_as_whole_words() {
        for (text, printed, expect) in [
            ("order paid", "INFO order paid", true),
            ("order paid", "level=info msg=\"order paid\" order=7", true),
            ("order paid", "INFO order paid (main.py:7)", true),
            ("order paid", "\x1b[32morder \x1b[1mpaid\x1b[0m", true),
            ("[7] paid", "INFO[7] paid", true),
            ("ok", "GET /book ok", true),
            ("ok", "GET /book", false),
            ("order 1", "INFO order 12", false),
            ("\x1b[0m", "INFO", false),
        ] {
            let log = record(text);
            let printed = LogLine { level: None, ..line(&log, printed.to_owned()) };
            assert_eq!(is_printed_as(&log, &printed), expect, "{text:?} in {:?}", printed.text);
        }
    }

    #[test]
    fn a_record_of_several_lines_is_shown_as_those() {
        let lines = as_lines(&record("bad answer\r\nHTTP/1.1 502\n\none\rtwo\r\n"));
        let texts: Vec<_> = lines.iter().map(|line| &*line.text).collect();
        assert_eq!(texts, ["bad answer", "HTTP/1.1 502", "", "one", "two"]);
        assert_eq!(as_lines(&record("")).len(), 1);
        let mut failed = record("failed");
        failed.attributes.insert("exception.message".into(), "502\r\nbusy".into());
        let texts: Vec<_> = as_lines(&failed).into_iter().map(|line| line.text).collect();
        assert_eq!(texts, ["failed: 502", "busy"]);
    }
}
