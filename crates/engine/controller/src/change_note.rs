//! The author, reason and time of a change.

use serde::{Deserialize, Serialize};

/// The author, reason and time of a version or a release.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ChangeNote {
    /// The name that the client sent, which is not authenticated. Empty if it sent none.
    #[serde(default)]
    pub author: String,
    /// The reason for the change. May be empty.
    #[serde(default)]
    pub message: String,
    /// The time of the change, in milliseconds since the Unix epoch.
    pub at_ms: u64,
}

impl ChangeNote {
    /// The size limit of the author and of the message.
    pub const TEXT_BYTES_MAX: usize = 1024;

    #[must_use]
    pub fn new(author: Option<String>, message: Option<String>, at_ms: u64) -> Self {
        Self { author: author.unwrap_or_default(), message: message.unwrap_or_default(), at_ms }
    }

    /// Whether the author and the message are each one line of printable text within the limit.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let is_line =
            |text: &str| text.len() <= Self::TEXT_BYTES_MAX && !text.contains(char::is_control);
        is_line(&self.author) && is_line(&self.message)
    }
}
