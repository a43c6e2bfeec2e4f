//! The tree of tasks.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio_util::sync::CancellationToken;

use crate::cancellation::cancelled;
use crate::{BoxFuture, OnCancel, OnFailure, TaskKind, TaskLifetime, TaskOutput};

/// A node of the task tree. Clones refer to the same node.
#[derive(Clone, Debug)]
pub struct Tasks {
    registry: Arc<TaskRegistry>,
    /// The IDs from the root to this node. A task belongs to every node whose path is a prefix of
    /// its own.
    path: Arc<[u64]>,
    token: CancellationToken,
}

/// State shared by all nodes of a tree.
#[derive(Debug)]
struct TaskRegistry {
    next_id: AtomicU64,
    running: Mutex<BTreeMap<u64, RunningTask>>,
    /// Marked changed whenever a task ends.
    task_exited: watch::Sender<()>,
    failure: watch::Sender<Option<TaskFailure>>,
}

#[derive(Debug)]
struct RunningTask {
    name: &'static str,
    path: Arc<[u64]>,
    /// `None` for the moment between registering and spawning.
    abort: Option<AbortHandle>,
}

/// A fatal task failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskFailure {
    pub task: &'static str,
    /// The error or panic message.
    pub reason: String,
}

impl fmt::Display for TaskFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "task {} failed: {}", self.task, self.reason)
    }
}

/// The tasks that outlived a shutdown's deadline and were aborted, by name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct AbortedTasks(pub Vec<&'static str>);

impl Default for Tasks {
    fn default() -> Self {
        Self::new()
    }
}

impl Tasks {
    /// Creates the root of a new tree.
    #[must_use]
    pub fn new() -> Self {
        let registry = TaskRegistry {
            next_id: AtomicU64::new(0),
            running: Mutex::default(),
            task_exited: watch::Sender::new(()),
            failure: watch::Sender::new(None),
        };
        Self { registry: Arc::new(registry), path: Arc::from([]), token: CancellationToken::new() }
    }

    /// Creates a child node. Cancelling it does not affect its parent.
    #[must_use]
    pub fn child(&self) -> Self {
        let path = self.path.iter().copied().chain([self.registry.new_id()]).collect();
        Self { registry: self.registry.clone(), path, token: self.token.child_token() }
    }

    /// Starts `future` as a task of this node. On a cancelled node an [`Abort`](OnCancel::Abort)
    /// task is dropped unpolled.
    ///
    /// # Panics
    /// Panics outside a tokio runtime.
    pub fn spawn<F>(&self, kind: TaskKind, future: F)
    where
        F: Future + Send + 'static,
        F::Output: TaskOutput,
    {
        self.spawn_erased(kind, Box::pin(future));
    }

    /// Like [`spawn`](Self::spawn), but the calling crate compiles no code that polls the task.
    ///
    /// # Panics
    /// Panics outside a tokio runtime.
    pub fn spawn_boxed(&self, kind: TaskKind, future: BoxFuture<'static, ()>) {
        self.spawn(kind, future);
    }

    /// Not generic, so that all tasks share one instantiation of tokio's task harness.
    fn spawn_erased(&self, kind: TaskKind, future: Pin<Box<dyn TaskFuture>>) {
        let id = self.registry.new_id();
        let running = RunningTask { name: kind.name, path: self.path.clone(), abort: None };
        self.registry.running().insert(id, running);
        // Created outside the future, so that a task dropped before its first poll is still
        // deregistered.
        let registration = TaskRegistration { registry: self.registry.clone(), id };
        let token = self.token.clone();
        let handle = tokio::spawn(async move {
            let registration = registration;
            if let Some(reason) = drive(kind, &token, future).await {
                registration.registry.on_failure(kind, reason);
            }
        });
        if let Some(running) = self.registry.running().get_mut(&id) {
            running.abort = Some(handle.abort_handle());
        }
    }

    /// Cancels this node and everything below it, without waiting.
    pub fn cancel(&self) {
        self.token.cancel();
    }

    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.token.is_cancelled()
    }

    /// Completes once this node is cancelled. Cancel safe.
    pub async fn cancelled(&self) {
        cancelled(&self.token).await;
    }

    /// Waits for the first fatal task failure anywhere in the tree. Cancel safe.
    pub async fn failed(&self) -> TaskFailure {
        let mut failure = self.registry.failure.subscribe();
        let failure = failure.wait_for(Option::is_some).await;
        let failure = failure.expect("self owns the sender");
        failure.clone().expect("wait_for returned a failure")
    }

    /// Returns the names of the running tasks in this subtree, oldest first.
    #[must_use]
    pub fn running(&self) -> Vec<&'static str> {
        self.registry.subtree(&self.path).names()
    }

    /// Cancels this subtree and waits for its tasks to exit. After `deadline`, aborts the remaining
    /// tasks without waiting, and returns their names.
    ///
    /// A task must not shut down a node that it belongs to, because it would wait for itself.
    pub async fn shutdown(&self, deadline: Duration) -> AbortedTasks {
        self.cancel();
        let mut task_exited = self.registry.task_exited.subscribe();
        let joined = async {
            while !self.registry.subtree(&self.path).is_empty() {
                task_exited.changed().await.expect("self owns the sender");
            }
        };
        if tokio::time::timeout(deadline, joined).await.is_ok() {
            return AbortedTasks(Vec::new());
        }
        let remaining = self.registry.subtree(&self.path);
        for task in remaining.0.iter().filter_map(|(_, abort)| abort.as_ref()) {
            task.abort();
        }
        let aborted = AbortedTasks(remaining.names());
        tracing::warn!(tasks = ?aborted.0, "tasks outlived their deadline and were aborted");
        aborted
    }
}

/// The tasks of a subtree at one moment.
struct Subtree(Vec<(&'static str, Option<AbortHandle>)>);

impl Subtree {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn names(&self) -> Vec<&'static str> {
        self.0.iter().map(|(name, _)| *name).collect()
    }
}

impl TaskRegistry {
    fn new_id(&self) -> u64 {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Locks the task map. Poisoning is harmless, because no code that can panic runs under the
    /// lock.
    fn running(&self) -> MutexGuard<'_, BTreeMap<u64, RunningTask>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn subtree(&self, path: &[u64]) -> Subtree {
        let running = self.running();
        let tasks = running.values().filter(|task| task.path.starts_with(path));
        Subtree(tasks.map(|task| (task.name, task.abort.clone())).collect())
    }

    fn on_failure(&self, kind: TaskKind, reason: String) {
        match kind.on_failure {
            OnFailure::Log => tracing::warn!(task = kind.name, reason, "task failed"),
            OnFailure::Fatal => {
                let failed = TaskFailure { task: kind.name, reason };
                self.failure.send_if_modified(|failure| {
                    let first = failure.is_none();
                    failure.get_or_insert_with(|| failed.clone());
                    first
                });
                tracing::error!(
                    task = failed.task,
                    reason = failed.reason,
                    "task failed; the node stops"
                );
            }
        }
    }
}

/// Deregisters a task when its future is dropped.
struct TaskRegistration {
    registry: Arc<TaskRegistry>,
    id: u64,
}

impl Drop for TaskRegistration {
    fn drop(&mut self) {
        self.registry.running().remove(&self.id);
        self.registry.task_exited.send_replace(());
    }
}

/// A task's future with its type and output erased.
trait TaskFuture: Send {
    /// Polls the future. The output is the failure message, if the task failed.
    fn poll_task(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<String>>;
}

impl<F: Future<Output: TaskOutput> + Send> TaskFuture for F {
    fn poll_task(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<String>> {
        self.poll(cx).map(TaskOutput::into_failure)
    }
}

/// Runs `future` under the policies of `kind`, and returns its failure message, if any.
async fn drive(
    kind: TaskKind,
    token: &CancellationToken,
    future: Pin<Box<dyn TaskFuture>>,
) -> Option<String> {
    let caught = catch_panic(future);
    let result = match kind.on_cancel {
        // Biased, so that a cancelled node starts nothing new.
        OnCancel::Abort => tokio::select! {
            biased;
            () = cancelled(token) => return None,
            result = caught => result,
        },
        OnCancel::Wait => caught.await,
    };
    match result {
        Ok(failure) => failure.or_else(|| {
            let is_early = kind.lifetime == TaskLifetime::LongRunning && !token.is_cancelled();
            is_early.then(|| "exited unexpectedly".to_owned())
        }),
        Err(panic) => Some(format!("panicked: {}", panic_message(&*panic))),
    }
}

async fn catch_panic(
    mut future: Pin<Box<dyn TaskFuture>>,
) -> Result<Option<String>, Box<dyn Any + Send>> {
    // This is unwind safe, because the future is never polled again after a panic.
    poll_fn(|cx| match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll_task(cx))) {
        Ok(Poll::Pending) => Poll::Pending,
        Ok(Poll::Ready(output)) => Poll::Ready(Ok(output)),
        Err(panic) => Poll::Ready(Err(panic)),
    })
    .await
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no message")
}

#[cfg(test)]
mod tests;
