//! Searches the output of instances by time range.

use std::collections::BTreeSet;
use std::io;
use std::ops::RangeInclusive;
use std::time::Duration;

use synod_logs::{LogLine, LogQuery, LogReader};
use synod_task::BoxFuture;
use synod_telemetry::{Span, Trace};

/// Maximum number of lines returned.
const LINES_MAX: usize = 1000;

/// Lines printed within this time after a trace ends still belong to it.
const TRACE_GRACE_US: u64 = 5_000_000;

/// Maximum number of apps searched per trace.
const APPS_MAX: usize = 8;

/// Time limit for searching one app's logs.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the lines with the trace's id that its apps printed during the trace.
///
/// # Errors
/// Fails if the logs cannot be read.
pub fn trace_lines<'a>(
    reader: &'a LogReader,
    trace: &'a Trace,
) -> BoxFuture<'a, io::Result<Vec<LogLine>>> {
    Box::pin(async move {
        let id = trace.trace_id.to_string();
        let start_us = trace.spans.iter().map(|span| span.start_us).min().unwrap_or(0);
        let end_us = trace.spans.iter().map(Span::end_us).max().unwrap_or(0);
        let apps: BTreeSet<&str> = trace.spans.iter().map(|span| &*span.app).collect();
        let mut found = Vec::new();
        // App names in spans are untrusted and become paths, so only known apps are searched.
        let known_apps = reader.all_services().await?;
        for app in apps.into_iter().filter(|app| known_apps.contains_key(*app)).take(APPS_MAX) {
            let time = start_us..=end_us.saturating_add(TRACE_GRACE_US);
            found.extend(
                lines_between(reader, LogQuery::new(app), time, &|line| mentions(line, &id))
                    .await?,
            );
        }
        found.truncate(LINES_MAX);
        Ok(found)
    })
}

/// Returns the first lines of `query` within `time_us` that satisfy `is_wanted`. The result is
/// partial if the search times out.
///
/// # Errors
/// Fails if the logs cannot be read.
pub fn lines_between<'a>(
    reader: &'a LogReader,
    query: LogQuery,
    time_us: RangeInclusive<u64>,
    is_wanted: &'a (dyn Fn(&LogLine) -> bool + Sync),
) -> BoxFuture<'a, io::Result<Vec<LogLine>>> {
    Box::pin(async move {
        let mut lines =
            reader.query(LogQuery { since_ms: Some(time_us.start() / 1000), ..query })?;
        let mut found = Vec::new();
        let reading = async {
            while let Some(line) = lines.next().await?
                && line.at_us <= *time_us.end()
                && found.len() < LINES_MAX
            {
                if is_wanted(&line) {
                    found.push(line);
                }
            }
            Ok::<_, io::Error>(())
        };
        // On timeout, a partial result is more useful than an error.
        if let Ok(read) = tokio::time::timeout(SEARCH_TIMEOUT, reading).await {
            read?;
        }
        Ok(found)
    })
}

/// Returns whether the line's text or one of its fields contains `id`.
#[must_use]
pub fn mentions(line: &LogLine, id: &str) -> bool {
    line.text.contains(id)
        || line.fields.values().any(|value| value.as_str().is_some_and(|text| text.contains(id)))
}
