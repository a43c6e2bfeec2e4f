//! What was said during a trace, span by span.

use std::collections::{HashMap, HashSet};

use synod_logs::{Level, LogLine};
use synod_telemetry::view::SpanEvent;
use synod_telemetry::{Log, Span, SpanId};

use crate::{details, is_printed_as};

/// An event of a span, a record of an SDK, or a printed line.
#[derive(Clone, Debug)]
pub struct Said {
    /// When, in microseconds since 1970.
    pub at_us: u64,
    /// Who said it.
    pub service: String,
    /// What, with its fields.
    pub text: String,
    /// Set for warnings and errors.
    pub level: Option<Level>,
    /// Where an exception was thrown.
    pub frame: Option<String>,
    span: Option<SpanId>,
}

/// What was said in each span, by its place among `spans`, the oldest first.
#[must_use]
pub fn said_in(spans: &[Span], logs: Vec<Log>, printed: Vec<LogLine>) -> HashMap<usize, Vec<Said>> {
    assigned(spans, said_once(spans, logs, printed))
}

impl Said {
    /// `known` are the exceptions that spans tell of.
    fn logged(log: Log, known: &HashSet<String>) -> Self {
        let (word, level) = match log.severity {
            17.. => ("ERROR ", Some(Level::Error)),
            13..17 => ("WARN ", Some(Level::Warn)),
            _ => ("", None),
        };
        let is_known = details::identity(&log.attributes).is_some_and(|it| known.contains(&it));
        let thrown = details::thrown(&log.attributes).filter(|_| !is_known);
        let frame = thrown.as_ref().and_then(|_| details::frame(&log.attributes));
        let thrown = thrown.map_or_else(String::new, |thrown| format!(": {thrown}"));
        let text = format!("{word}{}{thrown}{}", log.text, details::fields(&log.attributes));
        Self { at_us: log.at_us, span: log.span_id, service: log.service, text, level, frame }
    }

    fn printed(line: LogLine) -> Self {
        let (word, level) = match line.level {
            Some(Level::Error) => ("ERROR ", Some(Level::Error)),
            Some(Level::Warn) => ("WARN ", Some(Level::Warn)),
            _ => ("", None),
        };
        let span = ["span_id", "spanId", "spanid"]
            .iter()
            .find_map(|name| line.fields.get(*name)?.as_str()?.parse().ok());
        Self {
            at_us: line.at_us,
            span,
            service: line.service,
            text: format!("{word}{}{}", line.text, details::fields(&line.fields)),
            level,
            frame: None,
        }
    }

    fn happened(service: &str, event: &SpanEvent) -> Self {
        let is_exception = event.name == "exception";
        let text = details::thrown(&event.attributes)
            .unwrap_or_else(|| format!("{}{}", event.name, details::fields(&event.attributes)));
        let frame = details::frame(&event.attributes);
        let level = is_exception.then_some(Level::Error);
        Self { at_us: event.at_us, span: None, service: service.to_owned(), text, level, frame }
    }
}

/// What was logged and printed. Many loggers do both with each line, and then it is told once.
fn said_once(spans: &[Span], logs: Vec<Log>, mut printed: Vec<LogLine>) -> Vec<Said> {
    for log in &logs {
        if let Some(same) = printed.iter().position(|line| is_printed_as(log, line)) {
            printed.remove(same);
        }
    }
    let events = spans.iter().flat_map(|span| &span.events);
    let known = events.filter_map(|event| details::identity(&event.attributes)).collect();
    let logged = logs.into_iter().map(|log| Said::logged(log, &known));
    logged.chain(printed.into_iter().map(Said::printed)).collect()
}

/// A line that names no span belongs to the last one of its service that had
/// begun, or to the first of all.
fn assigned(spans: &[Span], said: Vec<Said>) -> HashMap<usize, Vec<Said>> {
    let by_id: HashMap<SpanId, usize> =
        spans.iter().enumerate().map(|(number, span)| (span.span_id, number)).collect();
    let mut said_in: HashMap<usize, Vec<Said>> = HashMap::new();
    for one in said {
        let named = one.span.and_then(|span| by_id.get(&span).copied());
        let is_during = |span: &Span| span.service == one.service && span.start_us <= one.at_us;
        let number = named.or_else(|| spans.iter().rposition(is_during)).unwrap_or(0);
        said_in.entry(number).or_default().push(one);
    }
    for (number, span) in spans.iter().enumerate().filter(|(_, span)| !span.events.is_empty()) {
        let events = span.events.iter().map(|event| Said::happened(&span.service, event));
        said_in.entry(number).or_default().extend(events);
    }
    said_in.values_mut().for_each(|said| said.sort_by_key(|one| one.at_us));
    said_in
}
