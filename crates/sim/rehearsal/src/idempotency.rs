//! Detects whether a service applied a repeated request twice.
//!
//! If the two responses contain different ids, the service created two things. Other differences
//! are ignored: timestamps, the serving instance, wording, and values that other requests change.

use bytes::Bytes;
use http::StatusCode;
use http::header::LOCATION;
use serde::Serialize;
use serde_json::Value;

/// The parts of a response that show the request's effect.
#[derive(Clone, Debug)]
pub(crate) struct ResponseSummary {
    pub(crate) status: StatusCode,
    pub(crate) location: Option<String>,
    pub(crate) body: Bytes,
    /// Whether a saga made the call. Sagas treat most 4xx statuses as "not applied", so rejecting
    /// the retry of an applied request is a bug.
    pub(crate) is_saga_call: bool,
}

/// A value that differs between two responses to the same request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ResponseDifference {
    /// A JSON path such as `charge.id`, or `location` for the header, or `status`.
    pub field: String,
    pub first: String,
    pub second: String,
}

/// The [`ResponseDifference::field`] for a success followed by a rejection.
pub(crate) const STATUS_FIELD: &str = "status";

/// Words in the names of fields that describe the request, its timing or its server.
const REQUEST_WORDS: &[&str] = &[
    "age",
    "at",
    "attempt",
    "attempts",
    "connection",
    "correlation",
    "date",
    "duration",
    "elapsed",
    "etag",
    "expires",
    "expiry",
    "host",
    "hostname",
    "instance",
    "latency",
    "millis",
    "ms",
    "node",
    "nonce",
    "now",
    "pid",
    "port",
    "process",
    "request",
    "seconds",
    "served",
    "session",
    "signature",
    "span",
    "thread",
    "time",
    "timestamp",
    "token",
    "took",
    "trace",
    "ts",
    "updated",
    "uptime",
    "version",
];

/// Words in the names of fields that other requests change too.
const SHARED_STATE_WORDS: &[&str] = &[
    "available",
    "balance",
    "count",
    "left",
    "length",
    "position",
    "queue",
    "remaining",
    "size",
    "stock",
    "sum",
    "total",
];

impl ResponseSummary {
    /// Returns a difference that shows that the second request was not recognized as a retry.
    pub(crate) fn compare(&self, second: &Self) -> Option<ResponseDifference> {
        if !self.status.is_success() {
            return None;
        }
        if second.status.is_success() {
            let location = || {
                let (first, second) = (self.location.clone()?, second.location.clone()?);
                (first != second).then(|| ResponseDifference {
                    field: LOCATION.to_string(),
                    first,
                    second,
                })
            };
            return compare_bodies(&self.body, &second.body).or_else(location);
        }
        let is_rejected = second.status.is_client_error()
            && ![401, 403, 408, 425, 429].contains(&second.status.as_u16());
        (is_rejected && second.is_saga_call).then(|| ResponseDifference {
            field: STATUS_FIELD.to_owned(),
            first: self.status.as_str().to_owned(),
            second: second.status.as_str().to_owned(),
        })
    }
}

/// Compares the JSON bodies of two successful responses, and returns an id that differs.
#[must_use]
pub fn compare_bodies(first: &[u8], second: &[u8]) -> Option<ResponseDifference> {
    let parse = |body| serde_json::from_slice::<Value>(body).ok();
    compare_objects("", &parse(first)?, &parse(second)?)
}

fn compare_objects(path: &str, first: &Value, second: &Value) -> Option<ResponseDifference> {
    let (Value::Object(first), Value::Object(second)) = (first, second) else { return None };
    first.iter().find_map(|(name, first)| {
        let second = second.get(name)?;
        let field = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
        match (id_candidate(first), id_candidate(second)) {
            (Some(first), Some(second)) if first != second && !is_volatile_field(name) => {
                Some(ResponseDifference { field, first, second })
            }
            _ => compare_objects(&field, first, second),
        }
    })
}

/// Returns the text of a number or an id-like string.
fn id_candidate(value: &Value) -> Option<String> {
    match value {
        Value::String(text) if looks_like_id(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}

/// Returns whether `text` looks like `ch_17` or `Zx8r`, rather than a word, sentence or time.
fn looks_like_id(text: &str) -> bool {
    let is_word_with_digit =
        !text.contains(char::is_whitespace) && text.contains(|c: char| c.is_ascii_digit());
    let is_time = text.contains(':') && text.starts_with(|c: char| c.is_ascii_digit());
    is_word_with_digit && !is_time
}

/// Returns whether a field is expected to vary, such as `took_ms`, `requestId`, `paid-at` or
/// `items_left`.
fn is_volatile_field(field: &str) -> bool {
    let mut words = vec![String::new()];
    let mut was_lowercase = false;
    for c in field.chars() {
        if !c.is_alphanumeric() || (was_lowercase && c.is_uppercase()) {
            words.push(String::new());
        }
        was_lowercase = c.is_lowercase();
        words
            .last_mut()
            .expect("`words` is not empty")
            .extend(c.to_lowercase().filter(|c| c.is_alphanumeric()));
    }
    words.iter().any(|word| [REQUEST_WORDS, SHARED_STATE_WORDS].concat().contains(&word.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(first: &str, second: &str, field: Option<&str>) {
        let found = compare_bodies(first.as_bytes(), second.as_bytes());
        assert_eq!(found.as_ref().map(|found| found.field.as_str()), field);
    }

    #[test]
    fn detects_different_ids() {
        check(r#"{"id": 1}"#, r#"{"id": 2}"#, Some("id"));
        check(
            r#"{"charge": {"chargeId": "a1"}}"#,
            r#"{"charge": {"chargeId": "b1"}}"#,
            Some("charge.chargeId"),
        );
        check(r#"{"parcel": 70}"#, r#"{"parcel": 71}"#, Some("parcel"));
        check(r#"{"id": 1, "at": 5}"#, r#"{"id": 1, "at": 6}"#, None);
    }

    #[test]
    fn ignores_volatile_values() {
        check(r#"{"paid": "stable"}"#, r#"{"paid": "next"}"#, None);
        check(r#"{"paid": "by 2 cards"}"#, r#"{"paid": "by 3 cards"}"#, None);
        check(r#"{"on": "2026-12-01T10:00:00Z"}"#, r#"{"on": "2026-12-01T10:00:01Z"}"#, None);
        for field in ["request_id", "requestId", "took-ms", "paidAt", "serverTime", "left"] {
            let response = |value| format!(r#"{{"{field}": {value}}}"#);
            check(&response(1), &response(2), None);
        }
        check(r#"{"id": 1}"#, r#"{"error": "there already"}"#, None);
        check(r#"[{"id": 1}]"#, r#"[{"id": 2}]"#, None);
        check("paid", "paid again", None);
    }
}
