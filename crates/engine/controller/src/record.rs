//! A stored value with a version.
//!
//! - What the first release wrote is format 1, for ever: the bare form. A later format wraps it, as
//!   in `{"format":2,"value":{…}}`, which the first release refuses as unreadable and leaves alone.
//!   Nothing but a wrapped value begins so.
//! - A value is written in the oldest format that can say all of it. So older builds at the same
//!   store read whatever does not need a newer one.
//! - A reader refuses a format that is newer than its own, and says so.
//! - A field that is added gets a default, which is what earlier releases did without it. If a reader
//!   that does not know it would do wrong, or lose it by writing the value again, it needs a new
//!   format; if not, older readers pass over it.
//! - Nothing is taken away, renamed, or given another meaning.

use std::fmt::{Debug, Display};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synod_store::KeyValue;

/// What the first release writes.
pub const FIRST_FORMAT: u32 = 1;

/// A value kept under a key that says whose it is.
pub trait VersionedRecord: Clone + Debug + Serialize + DeserializeOwned {
    /// The key, taken apart.
    type Key: Clone + Debug + Ord;

    /// The newest format that this build reads.
    const NEWEST_FORMAT: u32 = FIRST_FORMAT;

    /// Takes the text of a key apart; `None` when it is not this record's.
    fn parse_key(key: &str) -> Option<Self::Key>;

    /// The oldest format that can say all of it.
    fn format(&self) -> u32 {
        FIRST_FORMAT
    }

    /// Refuses a value that belongs under another key.
    ///
    /// # Errors
    /// Says whose it is.
    fn check(&self, _: &Self::Key) -> Result<(), String> {
        Ok(())
    }

    fn encode(&self) -> Vec<u8> {
        encode(self.format(), self).expect("records have string keys and no failing serializers")
    }

    /// Reads a value.
    ///
    /// # Errors
    /// When the value is not this record's, belongs under another key, or is of a later release.
    fn decode(key: &Self::Key, value: &[u8]) -> Result<Self, String> {
        let this: Self = decode(Self::NEWEST_FORMAT, value).map_err(|error| error.to_string())?;
        this.check(key)?;
        Ok(this)
    }

    /// Reads a version of a key.
    ///
    /// # Errors
    /// When it is not usable.
    fn result(kv: &KeyValue) -> Result<(Self::Key, Self), CorruptValueError> {
        let text = kv.key.to_text_lossy();
        let read = Self::parse_key(&text).ok_or_else(|| "the key has no place here".into());
        let read = read.and_then(|key| Self::decode(&key, &kv.value).map(|value| (key, value)));
        read.map_err(|reason| CorruptValueError { key: text, reason })
    }
}

/// A value in the store that is not what its key promises, or one that cannot be written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the value at `{key}` is not usable: {reason}")]
pub struct CorruptValueError {
    pub key: String,
    /// What is wrong with the value.
    pub reason: String,
}

impl CorruptValueError {
    /// The value at `key`, and what is wrong with it.
    pub fn new(key: impl Into<String>, reason: &impl Display) -> Self {
        Self { key: key.into(), reason: reason.to_string() }
    }
}

/// Why bytes are not the value that they should be.
#[derive(Debug, thiserror::Error)]
pub enum RecordDecodeError {
    /// It is damaged, or somebody else's.
    #[error(transparent)]
    Malformed(#[from] serde_json::Error),
    /// A later release wrote it.
    #[error(
        "it was written by a newer synod, in format {format}, and this one reads up to {newest}; \
         use the newer one"
    )]
    NewerFormat {
        /// What it is written in.
        format: u32,
        /// What this build reads.
        newest: u32,
    },
}

/// A value that needs more than the first format.
#[derive(Serialize, Deserialize)]
struct FormatEnvelope<T> {
    format: u32,
    value: T,
}

/// How a value in a format behind the first begins.
const ENVELOPE_PREFIX: &[u8] = br#"{"format":"#;

/// The bytes of a value in a format.
///
/// # Errors
/// When the value has no JSON form, such as a path that is not UTF-8.
pub fn encode<T: Serialize>(format: u32, value: &T) -> serde_json::Result<Vec<u8>> {
    match format {
        FIRST_FORMAT => serde_json::to_vec(value),
        format => serde_json::to_vec(&FormatEnvelope { format, value }),
    }
}

/// The value of bytes in any format up to `newest`.
///
/// # Errors
/// When the bytes are something else, or of a later format.
pub fn decode<T: DeserializeOwned>(newest: u32, bytes: &[u8]) -> Result<T, RecordDecodeError> {
    #[derive(Deserialize)]
    struct FormatHeader {
        format: u32,
    }
    if !bytes.starts_with(ENVELOPE_PREFIX) {
        return Ok(serde_json::from_slice(bytes)?);
    }
    // A value of a later format may have any form.
    let FormatHeader { format } = serde_json::from_slice(bytes)?;
    if format > newest {
        return Err(RecordDecodeError::NewerFormat { format, newest });
    }
    Ok(serde_json::from_slice::<FormatEnvelope<T>>(bytes)?.value)
}
