//! The record of a proxied call.

use std::fmt;

use serde::Serialize;

use crate::{CallFault, ResponseDifference};

/// Length of the body excerpts in the report.
const EXCERPT_CHARS_MAX: usize = 200;

/// A call with its injected fault and its responses.
#[derive(Clone, Debug, Serialize)]
pub struct RecordedCall {
    pub from: String,
    pub to: String,
    /// The call's 1-based position among calls with the same caller and callee.
    pub nth: u32,
    pub method: String,
    /// Path and query.
    pub path: String,
    /// The `Idempotency-Key`, or the id of the delivered event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// An excerpt of the request body.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub body: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault: Option<CallFault>,
    /// The callee's responses, including those that never reached the caller.
    #[serde(rename = "answers")]
    pub responses: Vec<RecordedResponse>,
    /// The trace id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trace: Option<String>,
    /// A significant difference from the first response to a call with the same key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub difference: Option<ResponseDifference>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RecordedResponse {
    pub status: u16,
    /// An excerpt of the body.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub body: String,
}

impl fmt::Display for RecordedResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.status, self.body)
    }
}

/// Returns the start of `body` as one line.
pub(crate) fn excerpt(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(&body[..body.len().min(4 * EXCERPT_CHARS_MAX)]);
    let words: Vec<&str> = text.split_whitespace().collect();
    let line = words.join(" ");
    let mut short: String = line.chars().take(EXCERPT_CHARS_MAX).collect();
    if short.len() < line.len() || body.len() > 4 * EXCERPT_CHARS_MAX {
        short.push('…');
    }
    short
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn excerpt_is_one_short_line() {
        assert_eq!(excerpt(b"{\n  \"id\": 7\n}\n"), "{ \"id\": 7 }");
        let long = excerpt("ä".repeat(1000).as_bytes());
        assert_eq!(long.chars().count(), EXCERPT_CHARS_MAX + 1);
        assert!(long.ends_with('…'));
    }
}
