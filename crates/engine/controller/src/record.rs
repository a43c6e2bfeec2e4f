//! Stored values with a format version.
//!
//! - Format 1 is the bare JSON that the first release wrote, and never changes. Later formats use
//!   an envelope, `{"format":2,"value":{…}}`, which the first release rejects as unreadable and
//!   leaves untouched. No bare value starts like an envelope.
//! - A value is written in the oldest format that can represent it, so that older builds on the
//!   same store can read it whenever possible.
//! - A reader rejects a format newer than its own, with an explicit error.
//! - A new field gets a default that matches the behavior of earlier releases. It needs a new
//!   format if an older reader would misbehave without it, or lose it by rewriting the value.
//!   Otherwise older readers ignore it.
//! - Fields are never removed, renamed or redefined.

use std::fmt::{Debug, Display};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synod_store::KeyValue;

/// The format of the first release.
pub const FIRST_FORMAT: u32 = 1;

/// A typed value in the store, identified by its key.
pub trait VersionedRecord: Clone + Debug + Serialize + DeserializeOwned {
    /// The parsed form of the store key.
    type Key: Clone + Debug + Ord;

    /// The newest format that this build reads.
    const NEWEST_FORMAT: u32 = FIRST_FORMAT;

    /// Parses a store key. Returns `None` if it is not a key of this record type.
    fn parse_key(key: &str) -> Option<Self::Key>;

    /// Returns the oldest format that can represent this value.
    fn format(&self) -> u32 {
        FIRST_FORMAT
    }

    /// Checks that the value matches its key.
    ///
    /// # Errors
    /// Fails if the value belongs under another key.
    fn check(&self, _: &Self::Key) -> Result<(), String> {
        Ok(())
    }

    fn encode(&self) -> Vec<u8> {
        encode(self.format(), self).expect("records have string keys and no failing serializers")
    }

    /// Decodes and checks a value.
    ///
    /// # Errors
    /// Fails if the value is malformed, belongs under another key, or has a newer format.
    fn decode(key: &Self::Key, value: &[u8]) -> Result<Self, String> {
        let this: Self = decode(Self::NEWEST_FORMAT, value).map_err(|error| error.to_string())?;
        this.check(key)?;
        Ok(this)
    }

    /// Parses both the key and the value of a store entry.
    ///
    /// # Errors
    /// Fails if either is invalid.
    fn from_key_value(kv: &KeyValue) -> Result<(Self::Key, Self), CorruptValueError> {
        let text = kv.key.to_text_lossy();
        let parsed = Self::parse_key(&text).ok_or_else(|| "unexpected key".into());
        let parsed = parsed.and_then(|key| Self::decode(&key, &kv.value).map(|value| (key, value)));
        parsed.map_err(|reason| CorruptValueError { key: text, reason })
    }
}

/// A stored value that cannot be decoded, or a value that cannot be encoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the value at `{key}` is not usable: {reason}")]
pub struct CorruptValueError {
    pub key: String,
    pub reason: String,
}

impl CorruptValueError {
    pub fn new(key: impl Into<String>, reason: &impl Display) -> Self {
        Self { key: key.into(), reason: reason.to_string() }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum RecordDecodeError {
    /// The value is corrupt or of another type.
    #[error(transparent)]
    Malformed(#[from] serde_json::Error),
    /// A later release wrote the value.
    #[error(
        "it was written by a newer synod, in format {format}, and this one reads up to {newest}; \
         use the newer one"
    )]
    NewerFormat {
        format: u32,
        /// The newest format that this build reads.
        newest: u32,
    },
}

/// Wraps a value in any format after the first.
#[derive(Serialize, Deserialize)]
struct FormatEnvelope<T> {
    format: u32,
    value: T,
}

const ENVELOPE_PREFIX: &[u8] = br#"{"format":"#;

/// Encodes a value in `format`.
///
/// # Errors
/// Fails if the value has no JSON form, such as a path that is not UTF-8.
pub fn encode<T: Serialize>(format: u32, value: &T) -> serde_json::Result<Vec<u8>> {
    match format {
        FIRST_FORMAT => serde_json::to_vec(value),
        format => serde_json::to_vec(&FormatEnvelope { format, value }),
    }
}

/// Decodes a value in any format up to `newest`.
///
/// # Errors
/// Fails if the bytes are malformed or have a newer format.
pub fn decode<T: DeserializeOwned>(newest: u32, bytes: &[u8]) -> Result<T, RecordDecodeError> {
    #[derive(Deserialize)]
    struct FormatHeader {
        format: u32,
    }
    if !bytes.starts_with(ENVELOPE_PREFIX) {
        return Ok(serde_json::from_slice(bytes)?);
    }
    // Read only the format first, because a newer value may have any shape.
    let FormatHeader { format } = serde_json::from_slice(bytes)?;
    if format > newest {
        return Err(RecordDecodeError::NewerFormat { format, newest });
    }
    Ok(serde_json::from_slice::<FormatEnvelope<T>>(bytes)?.value)
}
