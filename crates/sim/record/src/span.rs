//! Spans of adjacent keys.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{Key, key_name};

/// The keys from `start` up to, but not including, `end`. Both are below ten, where the names of keys sort as
/// their numbers do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeySpan {
    pub start: Key,
    pub end: Key,
}

impl KeySpan {
    /// The keys in ascending order; none if the span ends before it starts.
    #[must_use]
    pub fn keys(self) -> std::ops::Range<Key> {
        self.start..self.end
    }

    #[must_use]
    pub fn contains(self, key: Key) -> bool {
        self.keys().contains(&key)
    }
}

impl fmt::Display for KeySpan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}..{}", key_name(self.start), key_name(self.end))
    }
}
