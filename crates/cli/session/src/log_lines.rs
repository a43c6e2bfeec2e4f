//! Formats the log lines of services.

use synod_correlate::printable;
use synod_logs::{LogLevel, LogLine};
use synod_term::{Terminal, Tone, format_time_us};

/// Formats a line as time, instance, level and text. Returns `None` for an empty fragment that only
/// terminates the previous line.
pub fn format_line(line: &LogLine, terminal: &Terminal) -> Option<String> {
    if line.continued && !line.continues && line.text.is_empty() {
        return None;
    }
    let time = format_time_us(line.at_us);
    let source = format!("{}/{}", line.service, line.slot);
    let mut text = format!("{} {} ", terminal.paint(Tone::Dim, &time), source);
    let level = match line.level {
        Some(LogLevel::Error) => Some((Tone::Error, "ERROR")),
        Some(LogLevel::Warn) => Some((Tone::Warning, "WARN")),
        _ => None,
    };
    if let Some((tone, label)) = level {
        text.push_str(&format!("{} ", terminal.paint(tone, label)));
    }
    if line.continued {
        text.push_str(&terminal.paint(Tone::Dim, "… "));
    }
    text.push_str(&printable(last_segment(&line.text), terminal.is_colored()));
    for (name, value) in &line.fields {
        text.push_str(&terminal.paint(Tone::Dim, &printable(&format!(" {name}={value}"), false)));
    }
    Some(text)
}

/// Returns the last non-empty segment of a line that overwrites itself with carriage returns, such
/// as a progress bar.
fn last_segment(text: &str) -> &str {
    text.rsplit('\r').find(|segment| !segment.is_empty()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use synod_logs::LogStream;

    use super::*;
    use synod_term::ColorChoice;

    #[test]
    fn formats_line_fragments() {
        let terminal = Terminal::new(ColorChoice::Never, false);
        let line = |text: &str, continues, continued| LogLine {
            at_us: 0,
            service: "web".into(),
            slot: 0,
            instance: "web-0-1".into(),
            stream: LogStream::Stdout,
            text: text.into(),
            level: None,
            fields: [].into(),
            continues,
            continued,
            raw: None,
        };
        let check = |line: LogLine, expected: Option<&str>| {
            let formatted = format_line(&line, &terminal);
            assert_eq!(
                formatted.as_deref().map(|text| text.split_once("web/0 ").unwrap().1),
                expected
            );
        };
        check(line("fetching ", true, false), Some("fetching "));
        check(line("done", false, true), Some("… done"));
        check(line("", false, true), None);
        check(line("", false, false), Some(""));
        check(line("10%\r20%\r", true, true), Some("… 20%"));
    }
}
