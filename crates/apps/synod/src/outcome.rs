//! How a command ends: the exit codes, and errors that carry one.

use std::fmt;

use crate::launch::{DirectoryHeld, Silent};

/// The exit code of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    /// As the command that `synod test` ran.
    Command(u8),
    /// Something else holds the name, the port or the directory.
    Conflict,
    /// Not allowed.
    Denied,
    Done,
    /// Tried and failed.
    Failed,
    /// Ended by Ctrl-C.
    Interrupted,
    /// The named thing does not exist.
    NotFound,
    /// What was waited for did not come in time. What was begun goes on.
    TimedOut,
    /// The daemon does not answer.
    Unreachable,
    /// The command line or the manifest is wrong.
    Usage,
}

impl Exit {
    pub(crate) fn code(self) -> u8 {
        match self {
            Self::Command(code) => code,
            Self::Done => 0,
            Self::Failed => 1,
            Self::Usage => 2,
            Self::NotFound => 3,
            Self::Conflict => 4,
            Self::TimedOut | Self::Unreachable => 5,
            Self::Denied => 6,
            Self::Interrupted => 130,
        }
    }
}

/// An error that decides the exit code.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) exit: Exit,
    pub(crate) message: String,
    /// Whether the daemon that was asked has ended, so that the next one may answer.
    is_gone: bool,
}

impl Failure {
    pub(crate) fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self { exit, message: message.into(), is_gone: false }
    }

    pub(crate) fn gone(message: String) -> Self {
        Self { exit: Exit::Unreachable, message, is_gone: true }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Failure {}

/// Whether the daemon that was asked has ended.
pub(crate) fn is_gone(error: &anyhow::Error) -> bool {
    error.downcast_ref::<Failure>().is_some_and(|failure| failure.is_gone)
}

/// The exit code that `error` asks for.
pub(crate) fn exit_of(error: &anyhow::Error) -> Exit {
    if error.is::<DirectoryHeld>() {
        return Exit::Conflict;
    }
    if error.is::<Silent>() {
        return Exit::Unreachable;
    }
    error.downcast_ref::<Failure>().map_or(Exit::Failed, |failure| failure.exit)
}
