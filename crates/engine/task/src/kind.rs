//! What kind of task it is: name, reaction to cancellation, consequence of failure.

use std::fmt::Display;

/// What a task is called and how it ends.
///
/// There is no kind without a stated life: who starts a task says whether it may end by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TaskKind {
    /// The name in logs and in the result of a shutdown.
    pub name: &'static str,
    /// How long it runs.
    pub lifetime: TaskLifetime,
    pub on_cancel: OnCancel,
    /// What an error or a panic means.
    pub on_failure: OnFailure,
}

impl TaskKind {
    /// A task that ends when its work is done, and whose failure is logged. Fits what serves one
    /// connection or answers one question.
    #[must_use]
    pub const fn transient(name: &'static str) -> Self {
        let (on_cancel, on_failure) = (OnCancel::Abort, OnFailure::Log);
        Self { name, lifetime: TaskLifetime::Transient, on_cancel, on_failure }
    }

    /// A task that others rely on until it is cancelled: it accepts, follows or renews. If it ends
    /// before, in whatever way, the node stops.
    #[must_use]
    pub const fn long_running(name: &'static str) -> Self {
        let (on_cancel, on_failure) = (OnCancel::Abort, OnFailure::StopNode);
        Self { name, lifetime: TaskLifetime::LongRunning, on_cancel, on_failure }
    }

    /// The same, but it ends by itself after cancellation and is waited for.
    #[must_use]
    pub const fn graceful(self) -> Self {
        Self { on_cancel: OnCancel::Wait, ..self }
    }

    /// The same, but its failure stops the node.
    #[must_use]
    pub const fn critical(self) -> Self {
        Self { on_failure: OnFailure::StopNode, ..self }
    }
}

/// How long a task runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskLifetime {
    /// Until its work is done.
    Transient,
    /// Until it is cancelled. Ending before is a failure.
    LongRunning,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnCancel {
    /// Its future is dropped at the next await.
    Abort,
    /// It looks at [`Tasks::cancelled`](crate::Tasks::cancelled) itself, finishes what it holds
    /// and returns; a shutdown waits for it up to its deadline.
    Wait,
}

/// What an error or a panic of a task means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnFailure {
    /// It is logged; the rest goes on.
    Log,
    /// The node cannot go on: [`Tasks::failed`](crate::Tasks::failed) answers with the reason.
    StopNode,
}

/// What a task's future may return: nothing, or a result whose error is a failure.
pub trait TaskOutput {
    /// The failure in one line, if it is one.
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
