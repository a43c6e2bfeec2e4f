//! The exit codes of commands.

use synod_operation::FailureKind;

/// The exit code of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// The exit code of a child command, as in `synod test`.
    Command(u8),
    /// A name, port or directory is already in use.
    Conflict,
    /// Permission denied.
    Denied,
    Success,
    Failed,
    /// Interrupted by Ctrl-C.
    Interrupted,
    NotFound,
    /// The wait timed out; the operation continues.
    TimedOut,
    /// The daemon does not respond.
    Unreachable,
    /// The arguments or the manifest are invalid.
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
