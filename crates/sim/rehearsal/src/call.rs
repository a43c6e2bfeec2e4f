//! A call as it is written down.

use std::fmt;

use serde::Serialize;

use crate::{CallFault, ResponseDifference};

/// So much of a body is kept for the report.
const EXCERPT_CHARS_MAX: usize = 200;

/// A call, what it met, and what came back.
#[derive(Clone, Debug, Serialize)]
pub struct RecordedCall {
    pub from: String,
    pub to: String,
    /// How many such calls there were, this one included.
    pub nth: u32,
    pub method: String,
    /// Path and query.
    pub path: String,
    /// Its `Idempotency-Key`, or the id of the event that it brings.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The beginning of its body.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub body: String,
    /// What it met.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault: Option<CallFault>,
    /// What the called service answered, whether or not that reached the caller.
    #[serde(rename = "answers")]
    pub responses: Vec<RecordedResponse>,
    /// The id of the trace that it belongs to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trace: Option<String>,
    /// How an answer differs, in what it says was done, from the first one to a call with the same key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub difference: Option<ResponseDifference>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RecordedResponse {
    pub status: u16,
    /// The beginning of the body.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub body: String,
}

impl fmt::Display for RecordedResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.status, self.body)
    }
}

/// The beginning of a body, on one line.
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
