//! What stands on the timeline.

use serde::{Deserialize, Serialize};

/// Something that happened on a node: a deployment, the end of an instance, another leader, an alarm.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "TimelineEvent"))]
pub struct TimelineEvent {
    /// When, in microseconds since 1970.
    pub at_us: u64,
    /// The app that it is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<String>,
    /// The service that it is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// The instance that it is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// What kind of thing, such as `deployed`, `exited` or `alarm`.
    pub kind: String,
    /// What happened, for people.
    pub text: String,
}

impl TimelineEvent {
    /// Whether it is about a service. A deployment lists those that it has changed.
    #[must_use]
    pub fn is_about(&self, service: &str) -> bool {
        let changed = self.text.split_once("changed: ").filter(|_| self.kind == "deployed");
        self.service.as_deref() == Some(service)
            || changed.is_some_and(|(_, names)| names.split(", ").any(|name| name == service))
    }
}
