//! An alert and its identity.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use synod_diagnosis::Cause;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AlertKind {
    CrashLoop,
    ErrorRate,
    SubscriptionBlocked,
    SagaStuck,
    Certificate,
    DiskFull,
    NodeLost,
    RolloutHalted,
    Test,
}

impl AlertKind {
    /// Returns the label `alertname`, which the shipped Prometheus rules also use.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::CrashLoop => "SynodCrashLoop",
            Self::ErrorRate => "SynodErrorRate",
            Self::SubscriptionBlocked => "SynodSubscriptionBlocked",
            Self::SagaStuck => "SynodSagaStuck",
            Self::Certificate => "SynodCertificate",
            Self::DiskFull => "SynodDiskFull",
            Self::NodeLost => "SynodNodeLost",
            Self::RolloutHalted => "SynodRolloutHalted",
            Self::Test => "SynodTest",
        }
    }

    fn subject_label(self) -> Option<&'static str> {
        match self {
            Self::CrashLoop | Self::ErrorRate | Self::RolloutHalted => Some("service"),
            Self::SubscriptionBlocked => Some("subscription"),
            Self::Certificate => Some("host"),
            Self::DiskFull => Some("path"),
            // The label `node` names the sender.
            Self::NodeLost => Some("lost_node"),
            Self::SagaStuck | Self::Test => None,
        }
    }

    fn severity(self) -> &'static str {
        match self {
            Self::CrashLoop | Self::ErrorRate | Self::DiskFull | Self::NodeLost => "critical",
            Self::SubscriptionBlocked
            | Self::SagaStuck
            | Self::Certificate
            | Self::RolloutHalted => "warning",
            Self::Test => "info",
        }
    }
}

/// What an alert is about. It excludes the diagnosis, which may change while the problem lasts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AlertId {
    pub kind: AlertKind,
    pub app: Option<String>,
    /// The service, subscription, host, node or mount point.
    pub subject: Option<String>,
}

impl AlertId {
    pub(crate) fn new(kind: AlertKind, app: &str, subject: &str) -> Self {
        Self { kind, app: Some(app.into()), subject: Some(subject.into()) }
    }

    pub(crate) fn service(&self) -> Option<&str> {
        self.subject.as_deref().filter(|_| self.kind.subject_label() == Some("service"))
    }

    #[must_use]
    pub fn labels(&self) -> BTreeMap<&str, &str> {
        let mut labels =
            BTreeMap::from([("alertname", self.kind.name()), ("severity", self.kind.severity())]);
        labels.extend(self.app.as_deref().map(|app| ("app", app)));
        labels.extend(self.kind.subject_label().zip(self.subject.as_deref()));
        labels
    }
}

/// A problem. Times are milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    pub id: AlertId,
    pub summary: String,
    /// The diagnosis, the evidence and the remedy, one per line.
    pub description: String,
    pub started_ms: u64,
    pub ended_ms: Option<u64>,
}

impl Alert {
    /// Creates an alert that starts now.
    #[must_use]
    pub fn new(id: AlertId, summary: String, description: String) -> Self {
        Self { id, summary, description, started_ms: synod_sys::clock::now_ms(), ended_ms: None }
    }

    pub(crate) fn from_cause(id: AlertId, cause: &Cause) -> Self {
        Self::new(id, cause.problem.clone(), describe(cause))
    }

    /// Returns the resolved alert. Alertmanager rejects an end before the start, which a clock
    /// adjustment could cause.
    #[must_use]
    pub fn resolved(self, now_ms: u64) -> Self {
        Self { ended_ms: Some(now_ms.max(self.started_ms)), ..self }
    }
}

pub(crate) fn describe(cause: &Cause) -> String {
    let evidence: String = cause.reasons.iter().map(|item| format!("- {}\n", item.text)).collect();
    format!("{}\n{evidence}Fix: {}", cause.problem, cause.remedy)
}
