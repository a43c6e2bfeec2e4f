//! Spans of adjacent keys.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{Key, key_name};

/// The keys `start..end`. Both bounds are below ten, so that key names sort numerically.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeySpan {
    pub start: Key,
    pub end: Key,
}

impl KeySpan {
    /// Returns the keys in ascending order.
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
