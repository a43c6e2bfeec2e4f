//! Why the registry could not do something.

use crate::{CorruptValueError, RegistrationKey};

/// Why the registry could not do something. Nothing was changed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// A name that cannot be part of a key.
    #[error("{name:?} cannot be a {what}'s name: use lower-case letters, digits and dashes")]
    InvalidName {
        /// What was to be named.
        what: &'static str,
        name: String,
    },
    /// The value to change cannot be read.
    #[error(transparent)]
    Corrupt(#[from] CorruptValueError),
    /// There is no registration to change: it was never made, or its lease ended.
    #[error("instance {0} is not registered; register it again")]
    NotRegistered(RegistrationKey),
    #[error(transparent)]
    Store(#[from] synod_store::Error),
}
