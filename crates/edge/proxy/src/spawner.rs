//! A hyper executor that spawns HTTP/2 tasks under [`Tasks`], so that shutdown waits for them.

use std::future::Future;

use hyper::rt::Executor;
use synod_task::{TaskKind, TaskOutput, Tasks};

const STREAM_TASK: TaskKind = TaskKind::transient("proxy-stream").graceful();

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
        self.tasks.spawn(STREAM_TASK, future);
    }
}
