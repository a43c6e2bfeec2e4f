use std::future::pending;

use tokio::sync::oneshot;

use super::*;

const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);
const KIND: TaskKind = TaskKind::transient("subject");

/// Returns a guard, and a receiver that completes when the guard is dropped.
fn drop_signal() -> (impl Send + 'static, oneshot::Receiver<()>) {
    oneshot::channel::<()>()
}

async fn panics(message: &str) {
    panic!("{message}");
}

#[tokio::test]
async fn shutdown_drops_abort_tasks() {
    let tasks = Tasks::new();
    let (guard, dropped) = drop_signal();
    tasks.spawn(KIND, async move {
        let _guard = guard;
        pending::<()>().await;
    });
    assert_eq!(tasks.running(), ["subject"]);
    assert_eq!(tasks.shutdown(SHUTDOWN_TIMEOUT).await, AbortedTasks(vec![]));
    assert!(dropped.await.is_err(), "the future was dropped, not completed");
    assert!(tasks.running().is_empty());
}

#[tokio::test]
async fn shutdown_waits_for_graceful_tasks() {
    let tasks = Tasks::new();
    let (done, was_done) = oneshot::channel();
    let handle = tasks.clone();
    tasks.spawn(KIND.graceful(), async move {
        handle.cancelled().await;
        tokio::task::yield_now().await;
        done.send("flushed").expect("the receiver is alive");
    });
    assert_eq!(tasks.shutdown(SHUTDOWN_TIMEOUT).await, AbortedTasks(vec![]));
    assert_eq!(was_done.await, Ok("flushed"));
}

#[tokio::test]
async fn shutdown_aborts_and_lists_overdue_tasks() {
    let tasks = Tasks::new();
    let (guard, dropped) = drop_signal();
    tasks.spawn(TaskKind::transient("stuck").graceful(), async move {
        let _guard = guard;
        pending::<()>().await;
    });
    assert_eq!(tasks.shutdown(Duration::from_millis(1)).await, AbortedTasks(vec!["stuck"]));
    assert!(dropped.await.is_err());
}

#[tokio::test]
async fn cancellation_propagates_only_to_children() {
    let tasks = Tasks::new();
    let (left, right) = (tasks.child(), tasks.child());
    left.child().spawn(TaskKind::transient("left"), pending::<()>());
    right.spawn(TaskKind::transient("right"), pending::<()>());
    assert_eq!(left.shutdown(SHUTDOWN_TIMEOUT).await, AbortedTasks(vec![]));
    assert_eq!(tasks.running(), ["right"]);
    assert!(left.is_cancelled() && !tasks.is_cancelled() && !right.is_cancelled());
    assert_eq!(tasks.shutdown(SHUTDOWN_TIMEOUT).await, AbortedTasks(vec![]));
    assert!(right.is_cancelled() && tasks.running().is_empty());
}

#[tokio::test]
async fn critical_task_panic_is_fatal() {
    let tasks = Tasks::new();
    tasks.child().spawn(KIND.critical(), panics("slot 7 is torn"));
    let failure = tasks.failed().await;
    assert_eq!(failure.to_string(), "task subject failed: panicked: slot 7 is torn");
}

#[tokio::test]
async fn keeps_first_fatal_error() {
    let tasks = Tasks::new();
    tasks.spawn(KIND.critical(), async { Err("disk is gone") });
    let first = TaskFailure { task: "subject", reason: "disk is gone".into() };
    assert_eq!(tasks.failed().await, first);
    tasks.spawn(KIND.critical(), async { Err("later") });
    assert_eq!(tasks.shutdown(SHUTDOWN_TIMEOUT).await, AbortedTasks(vec![]));
    assert_eq!(tasks.failed().await, first);
}

#[tokio::test]
async fn logged_failure_is_not_fatal() {
    let tasks = Tasks::new();
    tasks.spawn(KIND.graceful(), panics("one connection"));
    tasks.spawn(KIND.graceful(), async { Err("another") });
    assert_eq!(tasks.shutdown(SHUTDOWN_TIMEOUT).await, AbortedTasks(vec![]));
    assert_eq!(*tasks.registry.failure.borrow(), None);
}

#[tokio::test]
async fn cancelled_node_never_polls_abort_task() {
    let tasks = Tasks::new();
    tasks.cancel();
    let (started, was_started) = oneshot::channel::<()>();
    tasks.spawn(KIND, async move { started.send(()).expect("the receiver is alive") });
    assert!(was_started.await.is_err());
}

#[tokio::test]
async fn early_exit_of_long_running_task_is_fatal() {
    let tasks = Tasks::new();
    tasks.spawn(TaskKind::long_running("follower"), async {});
    let failure = tasks.failed().await;
    assert_eq!(failure.to_string(), "task follower failed: exited unexpectedly");
}

#[tokio::test]
async fn long_running_task_may_exit_after_cancellation() {
    let tasks = Tasks::new();
    let handle = tasks.clone();
    tasks.spawn(
        TaskKind::long_running("listener").graceful(),
        async move { handle.cancelled().await },
    );
    assert_eq!(tasks.shutdown(SHUTDOWN_TIMEOUT).await, AbortedTasks(vec![]));
    assert_eq!(*tasks.registry.failure.borrow(), None);
}
