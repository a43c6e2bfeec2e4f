//! `synod event publish`.

use std::io::Read;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};
use clap::Args;
use jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;
use serde_json::value::RawValue;
use synod_operation::{Failure, FailureKind};
use synod_term::format_time;

use crate::target_app::TargetApp;

/// An event, as given on the command line.
#[derive(Debug, Args)]
pub(super) struct PublishArgs {
    /// The event's type, such as order.placed
    #[arg(value_name = "TYPE")]
    kind: String,

    /// The event's subject, such as order-7; the event is appended to the stream of this name
    #[arg(long, value_name = "SUBJECT")]
    subject: Option<String>,

    /// A correlation id, such as the id of the saga that waits for the event
    #[arg(long, value_name = "ID")]
    correlation: Option<String>,

    /// The event's payload: JSON, @FILE to read a file, or - to read standard input
    #[arg(long, value_name = "JSON|@FILE|-")]
    data: Option<String>,

    /// The event's id; publishing the same source and id again has no effect [default: a new id]
    #[arg(long, value_name = "ID")]
    id: Option<String>,

    /// The event's source
    #[arg(long, value_name = "URI", default_value = "/synod/event")]
    source: String,

    /// Schedule the event for this time, such as 2026-12-24T18:00:00Z
    #[arg(long, value_name = "TIME", conflicts_with = "in_")]
    at: Option<Timestamp>,

    /// Schedule the event after this delay, such as 10m
    #[arg(long = "in", value_name = "DURATION", value_parser = humantime::parse_duration)]
    in_: Option<Duration>,
}

/// The request body, a structured CloudEvent.
#[derive(Serialize)]
struct OutgoingEvent<'a> {
    specversion: &'static str,
    id: &'a str,
    source: &'a str,
    #[serde(rename = "type")]
    kind: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    notbefore: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    subject: Option<&'a str>,
    #[serde(rename = "correlationid", skip_serializing_if = "Option::is_none")]
    correlation: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    datacontenttype: Option<&'static str>,
    /// Raw JSON, so that large numbers keep their precision.
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<Box<RawValue>>,
}

pub(super) struct PublishOutcome {
    pub(super) response: Value,
    /// A human-readable summary.
    pub(super) message: String,
}

impl PublishArgs {
    /// Publishes or schedules the event.
    pub(super) async fn publish(&self, target: &TargetApp) -> Result<PublishOutcome> {
        let id = self.id.clone().map_or_else(new_id, Ok)?;
        let after = |after: Duration| {
            Timestamp::now().checked_add(after).context("the delay of --in is too large")
        };
        let due = self.in_.map(after).transpose()?.or(self.at);
        let data = self.data.as_deref().map(read_payload).transpose()?;
        let event = OutgoingEvent {
            specversion: "1.0",
            id: &id,
            source: &self.source,
            kind: &self.kind,
            notbefore: due.map(|due| due.to_string()),
            subject: self.subject.as_deref(),
            correlation: self.correlation.as_deref(),
            datacontenttype: data.is_some().then_some("application/json"),
            data,
        };
        let published = target.api().publish_events(&event).await?;
        let response = serde_json::to_value(&published)?;
        let (app, position) = (&target.app, &response["position"]);
        let message = match due {
            Some(due) if position.is_null() => {
                let due = format_time(due);
                let when =
                    if target.is_running { due } else { format!("{due}, or when {app} runs") };
                format!("scheduled for {when}; `synod event cancel {id}` cancels it")
            }
            _ if published.duplicate => {
                format!("already published as event {position} of {app}")
            }
            _ => format!("published event {position} of {app}"),
        };
        Ok(PublishOutcome { response, message })
    }
}

/// Returns an id from the time and the pid, which is unique on this machine.
fn new_id() -> Result<String> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).context("the clock is before 1970")?;
    Ok(format!("{:x}-{:x}", now.as_nanos(), std::process::id()))
}

fn read_payload(data: &str) -> Result<Box<RawValue>> {
    let (origin, bytes) = match data.strip_prefix('@') {
        Some(file) => {
            let bytes = std::fs::read(file).map_err(|error| {
                Failure::new(FailureKind::NotFound, format!("failed to read {file}: {error}"))
            })?;
            (file, bytes)
        }
        None if data == "-" => {
            let mut bytes = Vec::new();
            std::io::stdin().read_to_end(&mut bytes).context("failed to read standard input")?;
            ("standard input", bytes)
        }
        None => ("--data", data.into()),
    };
    // Decoding changes line endings, so valid JSON is taken as it is.
    if let Ok(payload) = serde_json::from_slice(&bytes) {
        return Ok(payload);
    }
    let text = synod_manifest::decode_text(&bytes)
        .map_err(|error| Failure::new(FailureKind::Usage, format!("{origin}:{error}")))?;
    serde_json::from_str(&text).map_err(|error| {
        let message =
            format!("{origin} is not valid JSON: {error}; a string needs JSON quotes: '\"text\"'");
        Failure::new(FailureKind::Usage, message).into()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_json_from_file_or_argument() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("data.json");
        std::fs::write(&file, "{\"a\": 1}\n").unwrap();
        assert_eq!(read_payload(&format!("@{}", file.display())).unwrap().get(), "{\"a\": 1}");
        let long = "[123456789012345678901234, 31.245270191439438, 1e400]";
        assert_eq!(read_payload(long).unwrap().get(), long, "every digit is kept");
        let error = read_payload("hello").unwrap_err().to_string();
        assert!(error.starts_with("--data is not valid JSON"), "{error}");
        assert!(
            read_payload("@missing").unwrap_err().to_string().starts_with("failed to read missing")
        );
    }
}
