//! What services printed: asking for it, and showing it.

use anyhow::Result;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use synod_agent::log::{Level, LogFilter, LogLine, LogQuery};

use crate::client::{Client, Lines, escaped};
use crate::terminal::{Terminal, Tone, printable};

/// Starts the stream of log lines.
pub(crate) async fn open(client: &Client, query: &LogQuery) -> Result<Lines> {
    let LogQuery {
        app,
        services,
        instance,
        since_ms,
        filter,
        tail,
        follow,
        whole: _,
        gathering: _,
    } = query;
    let mut path = format!("/v1/apps/{app}/logs?follow={follow}");
    if !services.is_empty() {
        path.push_str(&format!("&service={}", services.join(",")));
    }
    if let Some(instance) = instance {
        path.push_str(&format!("&instance={instance}"));
    }
    if let Some(tail) = tail {
        path.push_str(&format!("&tail={tail}"));
    }
    if let Some(since_ms) = since_ms {
        path.push_str(&format!("&since_ms={since_ms}"));
    }
    let LogFilter { level, text, trace } = filter;
    let level = level.map(|level| format!("{level:?}").to_lowercase());
    for (name, value) in [("level", &level), ("text", text), ("trace", trace)] {
        if let Some(value) = value {
            path.push_str(&format!("&{name}={}", escaped(value)));
        }
    }
    client.stream(&path).await
}

/// A line as people read it: when, who, how important, what. `None` for one that only says that the line
/// before it has ended.
pub(crate) fn shown(line: &LogLine, terminal: &Terminal) -> Option<String> {
    if line.continued && !line.continues && line.text.is_empty() {
        return None;
    }
    let time = moment(timestamp(line.at_us));
    let who = format!("{}/{}", line.service, line.slot);
    let mut text = format!("{} {} ", terminal.paint(Tone::Faint, &time), who);
    let level = match line.level {
        Some(Level::Error) => Some((Tone::Bad, "ERROR")),
        Some(Level::Warn) => Some((Tone::Busy, "WARN")),
        _ => None,
    };
    if let Some((tone, word)) = level {
        text.push_str(&format!("{} ", terminal.paint(tone, word)));
    }
    if line.continued {
        text.push_str(&terminal.paint(Tone::Faint, "… "));
    }
    text.push_str(&printable(last_state(&line.text), terminal.is_colored()));
    for (name, value) in &line.fields {
        text.push_str(&terminal.paint(Tone::Faint, &printable(&format!(" {name}={value}"), false)));
    }
    Some(text)
}

/// When it was, on the clock of whoever reads it, with the date unless that is today's.
pub(crate) fn moment(at: Timestamp) -> String {
    local_time(at, Timestamp::now(), &TimeZone::system())
}

/// The same of milliseconds since the Unix epoch.
pub(crate) fn moment_ms(at_ms: u64) -> String {
    moment_us(at_ms.saturating_mul(1000))
}

/// The same of microseconds.
pub(crate) fn moment_us(at_us: u64) -> String {
    moment(timestamp(at_us))
}

fn timestamp(at_us: u64) -> Timestamp {
    let at_us = i64::try_from(at_us).ok();
    at_us.and_then(|at_us| Timestamp::from_microsecond(at_us).ok()).unwrap_or_default()
}

fn local_time(at: Timestamp, now: Timestamp, zone: &TimeZone) -> String {
    let at = at.to_zoned_datetime(zone.clone());
    let is_today = at.date() == now.to_zoned_datetime(zone.clone()).date();
    at.strftime(if is_today { "%H:%M:%S%.3f" } else { "%Y-%m-%d %H:%M:%S%.3f" }).to_string()
}

/// Of a line that rewrites itself by carriage returns, as progress does, what a terminal shows in the end.
fn last_state(text: &str) -> &str {
    text.rsplit('\r').find(|state| !state.is_empty()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use synod_agent::log::Stream;

    use super::*;
    use crate::terminal::ColorChoice;

    #[test]
    fn times_are_those_of_the_readers_clock() {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let at = |text: &str| text.parse::<Timestamp>().unwrap();
        let check = |line: &str, now: &str, expect: &str| {
            assert_eq!(local_time(at(line), at(now), &zone), expect);
        };
        check("2026-07-01T10:00:00.5Z", "2026-07-01T11:00:00Z", "12:00:00.500");
        check("2026-12-01T22:30:00.1239Z", "2026-12-01T22:31:00Z", "23:30:00.123");
        // The day begins at midnight here, not in Greenwich.
        check("2026-12-01T22:30:00Z", "2026-12-01T23:30:00Z", "2026-12-01 23:30:00.000");
    }

    #[test]
    fn parts_of_a_line_read_as_such() {
        let terminal = Terminal::new(ColorChoice::Never, false);
        let line = |text: &str, continues, continued| LogLine {
            at_us: 0,
            service: "web".into(),
            slot: 0,
            instance: "web-0-1".into(),
            stream: Stream::Stdout,
            text: text.into(),
            level: None,
            fields: [].into(),
            continues,
            continued,
            printed: None,
        };
        let check = |line: LogLine, expect: Option<&str>| {
            let shown = shown(&line, &terminal);
            assert_eq!(shown.as_deref().map(|text| text.split_once("web/0 ").unwrap().1), expect);
        };
        check(line("fetching ", true, false), Some("fetching "));
        check(line("done", false, true), Some("… done"));
        check(line("", false, true), None);
        check(line("", false, false), Some(""));
        check(line("10%\r20%\r", true, true), Some("… 20%"));
    }
}
