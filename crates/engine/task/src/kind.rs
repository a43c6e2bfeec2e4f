//! Task policies: lifetime, cancellation and failure handling.

use std::fmt::Display;

/// A task's name and policies.
///
/// There is no default, so every caller must state whether its task may exit by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TaskKind {
    /// The name in logs and in the result of a shutdown.
    pub name: &'static str,
    pub lifetime: TaskLifetime,
    pub on_cancel: OnCancel,
    pub on_failure: OnFailure,
}

impl TaskKind {
    /// Describes a task that exits when its work is done, such as serving one connection or
    /// request. Failures are logged.
    #[must_use]
    pub const fn transient(name: &'static str) -> Self {
        let (on_cancel, on_failure) = (OnCancel::Abort, OnFailure::Log);
        Self { name, lifetime: TaskLifetime::Transient, on_cancel, on_failure }
    }

    /// Describes a task that must run until cancelled, such as an accept, watch or renewal loop.
    /// Any earlier exit is fatal to the process.
    #[must_use]
    pub const fn long_running(name: &'static str) -> Self {
        let (on_cancel, on_failure) = (OnCancel::Abort, OnFailure::Fatal);
        Self { name, lifetime: TaskLifetime::LongRunning, on_cancel, on_failure }
    }

    /// Lets the task handle cancellation itself instead of being aborted. Shutdown waits for it.
    #[must_use]
    pub const fn graceful(self) -> Self {
        Self { on_cancel: OnCancel::Wait, ..self }
    }

    /// Makes a failure of the task fatal to the process.
    #[must_use]
    pub const fn critical(self) -> Self {
        Self { on_failure: OnFailure::Fatal, ..self }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskLifetime {
    /// Runs until its work is done.
    Transient,
    /// Runs until cancelled. An earlier exit is a failure.
    LongRunning,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnCancel {
    /// The task's future is dropped at its next await point.
    Abort,
    /// The task awaits [`Tasks::cancelled`](crate::Tasks::cancelled), finishes its work and
    /// returns. Shutdown waits for it until the deadline.
    Wait,
}

/// The handling of a task's error or panic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnFailure {
    /// Log the failure and continue.
    Log,
    /// The failure is fatal, and [`Tasks::failed`](crate::Tasks::failed) returns it.
    Fatal,
}

/// The output of a task's future: `()` or `Result<(), E>`.
pub trait TaskOutput {
    /// Returns the one-line error message, if the task failed.
    fn into_failure(self) -> Option<String>;
}

impl TaskOutput for () {
    fn into_failure(self) -> Option<String> {
        None
    }
}

impl<E: Display> TaskOutput for Result<(), E> {
    fn into_failure(self) -> Option<String> {
        self.err().map(|error| format!("{error:#}"))
    }
}
