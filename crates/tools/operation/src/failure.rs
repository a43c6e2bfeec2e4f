//! Classifies errors, so that callers can retry or choose an exit code without reading the message.

use serde::{Deserialize, Serialize};

use crate::lock_holder::{DaemonUnresponsiveError, DirectoryHeldError};

/// The category of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FailureKind {
    /// The name, port or directory is in use.
    Conflict,
    Denied,
    /// No other category applies.
    Failed,
    /// The user pressed Ctrl-C.
    Interrupted,
    NotFound,
    /// The wait timed out. The operation itself continues.
    TimedOut,
    /// The daemon or member does not respond.
    Unreachable,
    /// An argument or the manifest is invalid.
    Usage,
}

/// An error with a category and a message for the user.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    pub kind: FailureKind,
    pub message: String,
    is_gone: bool,
}

impl Failure {
    pub fn new(kind: FailureKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), is_gone: false }
    }

    /// Creates a failure whose message is `error` with all its causes.
    pub fn from_error(kind: FailureKind, error: impl Into<anyhow::Error>) -> Self {
        Self::new(kind, format!("{:#}", error.into()))
    }

    /// Creates the failure of a request to a daemon that has exited. The next daemon may serve a retry.
    pub fn gone(message: String) -> Self {
        Self { kind: FailureKind::Unreachable, message, is_gone: true }
    }
}

/// Returns whether a request failed because the daemon has exited.
pub fn is_gone(error: &anyhow::Error) -> bool {
    error.downcast_ref::<Failure>().is_some_and(|failure| failure.is_gone)
}

/// Returns the category of `error`, or [`FailureKind::Failed`] if it has none.
pub fn kind_of(error: &anyhow::Error) -> FailureKind {
    if error.is::<DirectoryHeldError>() {
        return FailureKind::Conflict;
    }
    if error.is::<DaemonUnresponsiveError>() {
        return FailureKind::Unreachable;
    }
    error.downcast_ref::<Failure>().map_or(FailureKind::Failed, |failure| failure.kind)
}
