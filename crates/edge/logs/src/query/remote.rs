//! The interface to the logs of other machines.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::{fmt, io};

use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use crate::{LogLine, LogQuery};

/// The services that have logs, by app.
pub type LoggedServices = BTreeMap<String, BTreeSet<String>>;
pub type LogSender = mpsc::Sender<io::Result<LogEvent>>;
pub type LogFuture<'a, T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send + 'a>>;

/// Reads the logs of all nodes of a cluster.
pub trait ClusterLogs: fmt::Debug + Send + Sync {
    fn services(&self) -> LogFuture<'_, LoggedServices>;

    /// Sends the events of `query`. The future is dropped when the receiver is.
    fn run(&self, query: LogQuery, sender: LogSender) -> LogFuture<'_, ()>;

    /// Called when a reader of lines skips a [`LogEvent::NodeMissing`].
    fn report_missing(&self, _message: &str) {}
}

/// An item of a query's stream.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LogEvent {
    Line(#[serde(with = "lossless")] LogLine),
    /// Follows the lines that existed when the query started.
    CaughtUp,
    /// Shows that an idle connection works.
    Heartbeat,
    /// A message that names a node whose lines are missing.
    NodeMissing(String),
}

/// Includes the fields that a line's public JSON omits.
mod lossless {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use crate::LogLine;

    pub(super) fn serialize<S: Serializer>(line: &LogLine, to: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Parts<'a>(#[serde(with = "LogLine")] &'a LogLine, &'a Option<String>, bool);
        Parts(line, &line.raw, line.serializes_raw).serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<LogLine, D::Error> {
        #[derive(Deserialize)]
        struct Parts(#[serde(with = "LogLine")] LogLine, Option<String>, bool);
        let Parts(line, raw, serializes_raw) = Parts::deserialize(from)?;
        Ok(LogLine { raw, serializes_raw, ..line })
    }
}
