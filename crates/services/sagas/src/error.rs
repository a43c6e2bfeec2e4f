//! The error of all operations on sagas.

use serde_json::value::RawValue;
use synod_controller::CorruptValueError;
use synod_jobs::AppReadError;
use synod_store::Error as StoreError;
use thiserror::Error;

#[derive(Debug, Error)]
pub enum SagaError {
    /// The app's manifest could not be read.
    #[error(transparent)]
    App(#[from] AppReadError),
    /// Every attempt conflicted with a concurrent write.
    #[error("saga {id} was modified concurrently; try again")]
    Conflict { id: String },
    #[error(transparent)]
    Corrupt(#[from] CorruptValueError),
    /// Retention removed the saga's end event.
    #[error(
        "saga {id} has ended, and retention (`[events]` in the manifest) has removed its result"
    )]
    Expired { id: String },
    /// The request's saga definition is invalid.
    #[error("{reason}")]
    Invalid { reason: String },
    /// The decision does not apply to the saga's current state.
    #[error("{reason}")]
    NotApplicable { reason: String },
    #[error("there is no saga {id:?}{hint}")]
    NotFound {
        id: String,
        /// A suggestion to append to the message, or an empty string.
        hint: String,
    },
    #[error("saga {id} was already started with this key, but with different input or steps")]
    KeyReused { id: String },
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(
        "the {what} has {len} bytes, but the limit is {max}; store the data elsewhere and pass a \
         reference"
    )]
    TooLong {
        /// The name of the oversized value, such as `input`.
        what: &'static str,
        len: usize,
        max: usize,
    },
}

impl SagaError {
    pub(crate) fn not_found(id: &str) -> Self {
        let hint = match id.contains('.') {
            true => String::new(),
            false => format!("; an id starts with the saga's name and a dot, as in NAME.{id}"),
        };
        Self::NotFound { id: id.to_owned(), hint }
    }
}

pub(crate) fn check_len(what: &'static str, json: &RawValue, max: usize) -> Result<(), SagaError> {
    let len = json.get().len();
    if len > max { Err(SagaError::TooLong { what, len, max }) } else { Ok(()) }
}
