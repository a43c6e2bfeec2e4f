//! Lets the HTTP/2 library start its tasks in our task tree.

use std::future::Future;

use hyper::rt::Executor;
use synod_task::{TaskKind, TaskOutput, Tasks};

const STREAM: TaskKind = TaskKind::transient("proxy-stream").graceful();

/// Starts tasks below one node of the tree.
#[derive(Clone)]
pub(crate) struct Http2Spawner {
    tasks: Tasks,
}

impl Http2Spawner {
    pub(crate) fn new(tasks: Tasks) -> Self {
        Self { tasks }
    }
}

impl<F> Executor<F> for Http2Spawner
where
    F: Future + Send + 'static,
    F::Output: TaskOutput,
{
    fn execute(&self, future: F) {
        self.tasks.spawn(STREAM, future);
    }
}
