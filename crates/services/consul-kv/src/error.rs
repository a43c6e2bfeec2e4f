//! Errors of key and session requests.

use synod_controller::CorruptValueError;

#[derive(Debug, thiserror::Error)]
pub enum KvError {
    #[error(transparent)]
    Corrupt(#[from] CorruptValueError),
    #[error("Missing key name")]
    MissingKey,
    #[error("{0}")]
    SessionNotCreated(String),
    #[error(transparent)]
    Store(#[from] synod_store::Error),
    #[error("{0}")]
    TooLarge(String),
}
