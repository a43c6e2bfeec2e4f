//! Error responses.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A problem document of RFC 9457. The daemon sends every member, but a client requires only `title`.
#[derive(Debug, Serialize, Deserialize)]
pub struct ProblemDocument {
    #[serde(default)]
    pub r#type: String,
    pub title: String,
    #[serde(default)]
    pub status: u16,
    pub detail: Option<String>,
    /// A stable name, such as `app-not-found`, or a code that `synod explain` knows.
    pub code: Option<String>,
    /// Extension members: numbers that a client needs in order to continue, such as `position`.
    #[serde(flatten, skip_deserializing)]
    pub extensions: BTreeMap<&'static str, u64>,
}
