//! Shuttle versions of the primitives in the crate's `sync` module.

use std::future::Future;
use std::task::Waker;
use std::time::Duration;

use shuttle::rand::{RngCore, thread_rng};
pub(crate) use shuttle::sync::atomic::AtomicU8;
pub(crate) use shuttle::sync::{Mutex, MutexGuard};
use synod_task::{OnCancel, TaskKind};
use tokio::sync::watch;

#[derive(Default)]
pub(crate) struct AtomicWaker(Mutex<Option<Waker>>);

impl AtomicWaker {
    pub(crate) fn register(&self, waker: &Waker) {
        *self.0.lock().unwrap() = Some(waker.clone());
    }

    pub(crate) fn wake(&self) {
        let waker = self.0.lock().unwrap().take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// A stub of `synod_task::Tasks` that spawns detached shuttle tasks.
#[derive(Clone)]
pub(crate) struct Tasks(watch::Sender<bool>);

impl Tasks {
    pub(crate) fn new() -> Self {
        Self(watch::Sender::new(false))
    }

    pub(crate) fn spawn(&self, kind: TaskKind, future: impl Future<Output = ()> + Send + 'static) {
        let tasks = self.clone();
        drop(shuttle::future::spawn(async move {
            match kind.on_cancel {
                OnCancel::Abort => tokio::select! {
                    biased;
                    () = tasks.cancelled() => {}
                    () = future => {}
                },
                OnCancel::Wait => future.await,
            }
        }));
    }

    pub(crate) fn cancel(&self) {
        self.0.send_replace(true);
    }

    pub(crate) async fn cancelled(&self) {
        let _ = self.0.subscribe().wait_for(|cancelled| *cancelled).await;
    }
}

/// Randomly times out either at once or never, so that a lost wake-up hangs the test.
pub(crate) async fn timeout<F: Future>(_: Duration, future: F) -> Result<F::Output, ()> {
    if thread_rng().next_u64().is_multiple_of(2) {
        shuttle::future::yield_now().await;
        return Err(());
    }
    Ok(future.await)
}

pub(crate) async fn sleep(_: Duration) {
    shuttle::future::yield_now().await;
}
