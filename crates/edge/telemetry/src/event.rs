//! Timeline events.

use serde::{Deserialize, Serialize};

/// An event on a node, such as a deployment, an instance exit, a leader change or an alarm.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "TimelineEvent"))]
pub struct TimelineEvent {
    /// The event's time, in microseconds since 1970.
    pub at_us: u64,
    /// The affected app.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<String>,
    /// The affected service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// The affected instance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// The event kind, such as `deployed`, `exited` or `alarm`.
    pub kind: String,
    /// A human-readable description.
    pub text: String,
}

impl TimelineEvent {
    /// The kinds of events that record a release. Each release has one event.
    pub const RELEASE_KINDS: [&str; 3] = ["config", "release", "secret"];

    #[must_use]
    pub fn is_release(&self) -> bool {
        Self::RELEASE_KINDS.contains(&self.kind.as_str())
    }

    /// Returns whether the event concerns `service`. A deployment or a release lists the changed
    /// services at the end of its text.
    #[must_use]
    pub fn is_about(&self, service: &str) -> bool {
        let changed = self
            .text
            .rsplit_once("changed: ")
            .filter(|_| self.kind == "deployed" || self.is_release());
        self.service.as_deref() == Some(service)
            || changed.is_some_and(|(_, names)| names.split(", ").any(|name| name == service))
    }
}
