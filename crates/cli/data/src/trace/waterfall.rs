//! Renders a trace as a waterfall: each span below its parent with a timing bar, followed by its
//! events and logs.

use anyhow::{Context, Result};
use serde::Deserialize;
use serde_json::Value;
use synod_api::TraceDetails;
use synod_correlate::{SpanTree, details, messages_by_span, printable};
use synod_logs::LogLevel;
use synod_telemetry::{Span, Trace};
use synod_term::{Table, TableCell, Terminal, Tone, format_time_us};

use super::{format_duration_us, references};

const BAR_WIDTH: u64 = 20;

/// The maximum indentation level.
const DEPTH_MAX: usize = 24;

/// Renders the API's JSON form of a trace for stdout.
pub fn render_json(details: Value, terminal: &Terminal) -> Result<String> {
    let details = TraceDetails::deserialize(details).context("failed to parse the trace")?;
    let stdout = terminal.for_stdout();
    Ok(render(details, &stdout, stdout.stdout_width()).join("\n"))
}

fn render(details: TraceDetails, terminal: &Terminal, width: usize) -> Vec<String> {
    let TraceDetails { trace: Trace { trace_id, spans, is_cut, .. }, logs, printed, .. } = details;
    let start_us = spans.iter().map(|span| span.start_us).min().unwrap_or(0);
    let end_us = spans.iter().map(Span::end_us).max().unwrap_or(0);
    let length_us = end_us.saturating_sub(start_us);
    let errors = spans.iter().filter(|span| span.is_error).count();
    let noun = if spans.len() == 1 { "span" } else { "spans" };
    let mut header = format!(
        "trace {trace_id}: started {}, took {}, {} {noun}, {errors} with errors",
        format_time_us(start_us),
        format_duration_us(length_us),
        spans.len()
    );
    if is_cut {
        header += "; it has more spans than are shown";
    }
    let mut span_messages = messages_by_span(&spans, logs, printed);
    let mut table = Table::new(["AT", "TOOK", "", "SERVICE", "SPAN"]);
    for (depth, index) in SpanTree::new(&spans).preorder() {
        let span = &spans[index];
        let indent = "  ".repeat(depth.min(DEPTH_MAX));
        let offset = |at_us: u64| format_duration_us(at_us.saturating_sub(start_us));
        let tone = if span.is_error { Tone::Error } else { Tone::Bold };
        table.add_row([
            offset(span.start_us).into(),
            format_duration_us(span.duration_us).into(),
            bar(span.start_us - start_us, span.duration_us, length_us).into(),
            (&*span.service).into(),
            TableCell::styled(format!("{indent}{}", details::title(span)), tone),
        ]);
        let detail_row = |text: String| {
            ["".into(), "".into(), "".into(), "".into(), format!("{indent}  {text}").into()]
        };
        // A span's subject, such as its URL or SQL statement, rarely fits after an error message,
        // so it gets its own row.
        if let Some(subject) = details::subject(span).filter(|_| span.is_error) {
            table.add_row(detail_row(subject));
        }
        for line in references::lines(span) {
            table.add_row(detail_row(line));
        }
        for message in span_messages.remove(&index).unwrap_or_default() {
            let text = format!("{indent}  {}", message.text.trim_end());
            let cell = match message.level {
                Some(LogLevel::Error) => TableCell::styled(&*text, Tone::Error),
                Some(_) => TableCell::styled(&*text, Tone::Warning),
                None => TableCell::from(&*text),
            };
            let service =
                if message.service == span.service { String::new() } else { message.service };
            table.add_row([
                offset(message.at_us).into(),
                "".into(),
                "".into(),
                service.into(),
                cell,
            ]);
            if let Some(frame) = message.frame {
                table.add_row(detail_row(format!("  {frame}")));
            }
        }
    }
    let mut lines = vec![printable(&header, false), String::new()];
    lines.extend(table.render(terminal, width));
    lines
}

/// Draws the span's position and duration relative to the whole trace.
fn bar(offset_us: u64, duration_us: u64, length_us: u64) -> String {
    let column = |us: u64| {
        (u128::from(us) * u128::from(BAR_WIDTH) / u128::from(length_us.max(1)))
            .min(u128::from(BAR_WIDTH))
    };
    let start = column(offset_us).min(u128::from(BAR_WIDTH) - 1) as usize;
    let end = (column(offset_us.saturating_add(duration_us)) as usize).max(start + 1);
    format!("{}{}", " ".repeat(start), "━".repeat(end - start))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use synod_term::ColorChoice;

    fn span(id: &str, parent: Option<&str>, start_us: u64, duration_us: u64, name: &str) -> Value {
        let mut span = json!({
            "span_id": id, "app": "shop", "service": "web", "instance": "web-0-1", "name": name, "kind": "server",
            "start_us": start_us, "duration_us": duration_us, "is_error": false, "attributes": {},
        });
        if let Some(parent) = parent {
            span["parent_id"] = parent.into();
        }
        span
    }

    fn lines(spans: &[Value], logs: &Value, printed: &Value) -> Vec<String> {
        let trace = json!({
            "trace_id": "4bf92f3577b34da6a3ce929d0e0e4736", "is_cut": false,
            "spans": spans, "logs": logs, "printed": printed,
        });
        let details = TraceDetails::deserialize(trace).unwrap();
        render(details, &Terminal::new(ColorChoice::Never, false), usize::MAX).split_off(3)
    }

    #[test]
    fn renders_span_tree_with_logs() {
        let (a, b, c) = ("000000000000000a", "000000000000000b", "000000000000000c");
        let mut failed = span(c, Some(a), 60_000, 40_000, "GET /stock");
        failed["is_error"] = true.into();
        failed["service"] = "stock".into();
        failed["attributes"]["http.response.status_code"] = 503.into();
        let event = json!({ "exception.type": "Busy", "exception.message": "too\nmuch\u{1b}[2J" });
        failed["events"] = json!([{ "at_us": 70_000, "name": "exception", "attributes": event }]);
        let log = json!([{
            "at_us": 20_000, "app": "shop", "service": "web", "instance": "web-0-1", "severity": 13, "level": "WARN",
            "text": "slow", "span_id": b, "attributes": {},
        }]);
        let printed = json!([{
            "at_us": 65_000, "service": "stock", "slot": 0, "instance": "stock-0-1", "stream": "stdout", "text": "full",
        }]);
        let spans = vec![
            span(a, None, 0, 100_000, "GET /"),
            span(b, Some(a), 10_000, 40_000, "render"),
            failed,
        ];
        let expected = [
            "0µs    100ms  ━━━━━━━━━━━━━━━━━━━━  web      GET /",
            "10ms   40ms     ━━━━━━━━            web        render",
            "20ms                                           WARN slow",
            "60ms   40ms               ━━━━━━━━  stock      GET /stock failed: 503",
            "65ms                                           full",
            "70ms                                           Busy: too\\nmuch\\u{1b}[2J",
        ];
        let expected: Vec<_> =
            expected.iter().map(|line| line.split_whitespace().collect::<Vec<_>>()).collect();
        let lines = lines(&spans, &log, &printed);
        let found: Vec<_> =
            lines.iter().map(|line| line.split_whitespace().collect::<Vec<_>>()).collect();
        assert_eq!(found, expected, "{lines:#?}");
        assert!(
            lines[1].contains("  ━━━━━━━━  ") && lines[1].ends_with("    render"),
            "{lines:#?}"
        );
    }

    /// Returns the last column of each row.
    fn span_column(spans: &[Value], logs: &Value, printed: &Value) -> Vec<String> {
        let last = |line: &String| line.rsplit("  ").next().unwrap_or_default().to_owned();
        lines(spans, logs, printed).iter().map(last).collect()
    }

    #[test]
    fn shows_statement_url_status_and_frame() {
        let a = "000000000000000a";
        let client = |id, start_us, name, attributes| {
            let mut span = span(id, Some(a), start_us, 1, name);
            (span["kind"], span["attributes"]) = ("client".into(), attributes);
            span
        };
        let mut root = span(a, None, 0, 9, "GET /order/<id>");
        root["is_error"] = true.into();
        root["attributes"] = json!({ "http.target": "/order/7", "http.status_code": 500 });
        root["events"] = json!([{ "at_us": 8, "name": "exception", "attributes": {
            "exception.type": "KeyError", "exception.message": "'id'",
            "exception.stacktrace": "Traceback:\n  File \"/app/a.py\", line 7, in order\nKeyError",
        } }]);
        let request = json!({ "url.full": "http://stock/7", "http.response.status_code": 404 });
        let spans = [
            root,
            client(
                "000000000000000b",
                1,
                "SELECT",
                json!({ "db.statement": "select *\n  from t" }),
            ),
            client("000000000000000c", 2, "GET", request),
        ];
        let expected = [
            "GET /order/<id> failed: 500",
            "/order/7",
            "KeyError: 'id'",
            "File \"/app/a.py\", line 7, in order",
            "select * from t",
            "GET http://stock/7 returned 404",
        ];
        assert_eq!(span_column(&spans, &json!([]), &json!([])), expected);
    }

    #[test]
    fn deduplicates_logged_and_printed_lines() {
        let log = |at_us: u64, text: &str| {
            json!({
                "at_us": at_us, "app": "shop", "service": "web", "instance": "web-0-1", "severity": 9,
                "level": "info", "text": text, "attributes": { "id": 7, "code.line.number": 3 },
            })
        };
        let line = |at_us: u64, text: &str, fields: Value| {
            json!({
                "at_us": at_us, "service": "web", "slot": 0, "instance": "web-0-1", "stream": "stdout",
                "text": text, "fields": fields,
            })
        };
        let logs = json!([log(1, "lookup"), log(3, "paid")]);
        let printed = json!([
            line(2, "lookup", json!({ "id": 7, "pid": 1 })),
            line(4, "12:00 INFO [trace_id=4bf9] paid", json!({})),
            line(5, "lookup", json!({ "id": 8, "pid": 1 })),
        ]);
        let spans = [span("000000000000000a", None, 0, 9, "GET /")];
        let expected = ["GET /", "lookup id=7", "paid id=7", "lookup id=8"];
        assert_eq!(span_column(&spans, &logs, &printed), expected);
    }

    #[test]
    fn shows_spans_with_cyclic_parents() {
        let (a, b, c) = ("000000000000000a", "000000000000000b", "000000000000000c");
        let spans = vec![
            span(a, Some(b), 0, 1, "one"),
            span(b, Some(a), 1, 1, "two"),
            span(c, Some(c), 2, 1, "three"),
        ];
        let lines = lines(&spans, &json!([]), &json!([]));
        let names: Vec<_> =
            lines.iter().filter_map(|line| line.split_whitespace().last()).collect();
        assert_eq!(names, ["three", "one", "two"]);
    }
}
