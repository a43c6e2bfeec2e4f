//! The error of all operations on sagas.

use serde_json::value::RawValue;
use synod_controller::CorruptValueError;
use synod_jobs::AppReadError;
use synod_store::Error as StoreError;
use thiserror::Error;

/// Why something could not be done with a saga.
#[derive(Debug, Error)]
pub enum SagaError {
    /// The manifest can't be read.
    #[error(transparent)]
    App(#[from] AppReadError),
    /// Others changed it again and again.
    #[error("saga {id} was changed by others at the same time; try again")]
    Conflict { id: String },
    /// It can't be read.
    #[error(transparent)]
    Corrupt(#[from] CorruptValueError),
    /// It is not kept any more.
    #[error("saga {id} has ended, and `[events]` of the manifest let its result go")]
    Expired { id: String },
    /// What the request says is no saga.
    #[error("{reason}")]
    Invalid {
        /// All that is wrong.
        reason: String,
    },
    /// The decision does not fit.
    #[error("{reason}")]
    NotApplicable { reason: String },
    #[error("there is no saga {id:?}{hint}")]
    NotFound {
        id: String,
        /// A similar name, if that is known.
        hint: String,
    },
    /// The key was used with another input, or other steps.
    #[error("saga {id} was begun with this key and another input, or other steps")]
    KeyReused { id: String },
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The input, or an answer, is too long.
    #[error("the {what} has {len} bytes, and may have {max}: keep it elsewhere, and name it")]
    TooLong {
        /// What is.
        what: &'static str,
        len: usize,
        /// How long it may be.
        max: usize,
    },
}

impl SagaError {
    pub(crate) fn not_found(id: &str) -> Self {
        let hint = match id.contains('.') {
            true => String::new(),
            false => format!("; an id begins with the saga's name, as in checkout.{id}"),
        };
        Self::NotFound { id: id.to_owned(), hint }
    }
}

pub(crate) fn check_len(what: &'static str, json: &RawValue, max: usize) -> Result<(), SagaError> {
    let len = json.get().len();
    if len > max { Err(SagaError::TooLong { what, len, max }) } else { Ok(()) }
}
