//! The fields that all Kubernetes objects share.

use std::time::UNIX_EPOCH;

use serde_json::Value;
use synod_k8s::{ServicePart, names};

/// The owner of an object, by its labels. `service` is empty for an object of the whole app.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Owner {
    pub(crate) app: String,
    pub(crate) service: String,
    pub(crate) part: ServicePart,
}

impl Owner {
    pub(crate) fn new(app: &str, service: &str) -> Self {
        Self { app: app.to_owned(), service: service.to_owned(), part: ServicePart::Main }
    }

    pub(crate) fn with_part(self, part: ServicePart) -> Self {
        Self { part, ..self }
    }

    pub(crate) fn is_same_service(&self, other: &Self) -> bool {
        (&self.app, &self.service) == (&other.app, &other.service)
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Meta {
    pub(crate) name: String,
    pub(crate) uid: String,
    pub(crate) owner: Owner,
    pub(crate) created_ms: u64,
    pub(crate) is_terminating: bool,
}

impl Meta {
    pub(crate) fn read(object: &Value) -> Self {
        let (meta, labels) = (&object["metadata"], &object["metadata"]["labels"]);
        Self {
            name: text(&meta["name"]).into(),
            uid: text(&meta["uid"]).into(),
            owner: Owner::new(text(&labels[names::APP_LABEL]), text(&labels[names::SERVICE_LABEL]))
                .with_part(ServicePart::from_label(text(&labels[names::PART_LABEL]))),
            created_ms: time_ms(&meta["creationTimestamp"]).unwrap_or(0),
            is_terminating: meta["deletionTimestamp"].is_string(),
        }
    }
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub(crate) fn time_ms(value: &Value) -> Option<u64> {
    let time = humantime::parse_rfc3339(value.as_str()?).ok()?;
    time.duration_since(UNIX_EPOCH).ok()?.as_millis().try_into().ok().filter(|ms| *ms > 0)
}

pub(crate) fn condition<'a>(object: &'a Value, name: &str, status: &str) -> Option<&'a Value> {
    let conditions = items(&object["status"]["conditions"]);
    conditions.iter().find(|found| found["type"] == name && found["status"] == status)
}

/// Joins the `reason` and `message` of a condition, a container state or an Event.
pub(crate) fn describe(state: &Value) -> String {
    match (text(&state["reason"]), text(&state["message"])) {
        (only, "") | ("", only) => one_line(only),
        (reason, message) => one_line(&format!("{reason}: {message}")),
    }
}

pub(crate) fn one_line(message: &str) -> String {
    const CHARS_MAX: usize = 700;
    message.chars().map(|c| if c.is_control() { ' ' } else { c }).take(CHARS_MAX).collect()
}
