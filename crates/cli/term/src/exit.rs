//! The exit codes of commands.

use synod_operation::FailureKind;

/// The exit code of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// As the command that `synod test` ran.
    Command(u8),
    /// Something else holds the name, the port or the directory.
    Conflict,
    /// Not allowed.
    Denied,
    Success,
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
    pub fn code(self) -> u8 {
        match self {
            Self::Command(code) => code,
            Self::Success => 0,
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

impl From<FailureKind> for Exit {
    fn from(kind: FailureKind) -> Self {
        match kind {
            FailureKind::Conflict => Self::Conflict,
            FailureKind::Denied => Self::Denied,
            FailureKind::Failed => Self::Failed,
            FailureKind::Interrupted => Self::Interrupted,
            FailureKind::NotFound => Self::NotFound,
            FailureKind::TimedOut => Self::TimedOut,
            FailureKind::Unreachable => Self::Unreachable,
            FailureKind::Usage => Self::Usage,
        }
    }
}
