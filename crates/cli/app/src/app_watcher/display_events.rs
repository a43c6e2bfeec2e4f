//! Log lines and window resizes that arrive while an app is watched.

use std::future::pending;

use anyhow::{Context, Result};
use jiff::Timestamp;
use synod_client::{AdminClient, JsonLineStream};
use synod_logs::{LogLine, LogQuery};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// A stream of window resizes and, optionally, log lines.
pub(super) struct DisplayEvents {
    resized: Signal,
    logs: Option<JsonLineStream>,
    /// The Unix time of the last line received.
    last_us: u64,
    /// The value of `last_us` when the log stream was opened. Lines up to this time were already
    /// printed.
    resume_us: u64,
}

pub(super) enum DisplayEvent {
    Log(Box<LogLine>),
    Resized,
}

impl DisplayEvents {
    pub(super) fn new() -> Result<Self> {
        let resized =
            signal(SignalKind::window_change()).context("failed to install a signal handler")?;
        Ok(Self { resized, logs: None, last_us: 0, resume_us: 0 })
    }

    pub(super) fn has_logs(&self) -> bool {
        self.logs.is_some()
    }

    /// Streams the logs of `app` from `since`, skipping lines that were already received.
    pub(super) async fn follow_logs(
        &mut self,
        client: &AdminClient,
        app: &str,
        since: Timestamp,
    ) -> Result<()> {
        self.resume_us = self.last_us;
        let since_ms = u64::try_from(since.as_millisecond()).unwrap_or_default();
        let since_ms = Some(since_ms.max(self.resume_us / 1_000));
        let query = LogQuery { since_ms, follow: true, ..LogQuery::new(app) };
        self.logs = Some(client.read_logs(&query).await?);
        Ok(())
    }

    /// Cancel safety: nothing is lost when the future is dropped.
    pub(super) async fn next(&mut self) -> Result<DisplayEvent> {
        let Self { resized, logs, last_us, resume_us } = self;
        tokio::select! {
            biased;
            _ = resized.recv() => Ok(DisplayEvent::Resized),
            line = next_line(logs, *resume_us) => {
                let line = line?;
                *last_us = line.at_us;
                Ok(DisplayEvent::Log(Box::new(line)))
            }
        }
    }
}

/// Returns the next line after `resume_us`. Never completes without a log stream.
async fn next_line(logs: &mut Option<JsonLineStream>, resume_us: u64) -> Result<LogLine> {
    while let Some(lines) = logs {
        match lines.next::<LogLine>().await? {
            Some(line) if line.at_us > resume_us => return Ok(line),
            Some(_) => {}
            None => *logs = None,
        }
    }
    pending().await
}
