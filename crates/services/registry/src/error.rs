//! The registry's error type.

use crate::{CorruptValueError, RegistrationKey};

/// An error from a registry operation. Nothing was changed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// A name that cannot be part of a key.
    #[error("invalid {what} name {name:?}: use lower-case letters, digits and dashes")]
    InvalidName {
        /// The kind of object, such as `app`.
        what: &'static str,
        name: String,
    },
    /// The value to change cannot be read.
    #[error(transparent)]
    Corrupt(#[from] CorruptValueError),
    /// The instance was never registered, or its lease has expired.
    #[error("instance {0} is not registered; register it again")]
    NotRegistered(RegistrationKey),
    #[error(transparent)]
    Store(#[from] synod_store::Error),
}
