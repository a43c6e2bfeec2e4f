//! Runs a connection and all of its calls in one task.
//!
//! hyper creates a future for each call. Spawning each as a task would cost more than most calls
//! do: a finished batch of writes would wake every task, often on another thread, and each response
//! would wake the connection again and be sent separately. In one task, a single wake-up polls all
//! ready calls, and their responses are sent together.

use std::future::{Future, poll_fn};
use std::mem;
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use synod_store::batch_requests;
use tokio::io::AsyncWrite;

use crate::buffered_socket::BufferedSocket;
use crate::sync::{AtomicU8, AtomicWaker, Mutex};

/// The maximum number of polling rounds before the task yields.
const ROUNDS_MAX: usize = 32;

type CallFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Calls that the connection has created and the driver has yet to poll.
#[derive(Clone, Default)]
pub(crate) struct SpawnQueue(Arc<Mutex<Vec<CallFuture>>>);

impl SpawnQueue {
    pub(crate) fn push(&self, call: CallFuture) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(call);
    }

    fn take(&self) -> Vec<CallFuture> {
        mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Polls a connection and its in-flight calls. Dropping it cancels the calls.
pub(crate) struct ConnectionDriver<I> {
    socket: BufferedSocket<I>,
    spawn_queue: SpawnQueue,
    running: FuturesUnordered<CallFuture>,
    wake_flag: Arc<WakeFlag>,
    /// A waker backed by `wake_flag`.
    waker: Waker,
}

impl<I: AsyncWrite + Unpin> ConnectionDriver<I> {
    /// Creates a driver for a connection that writes to `socket` and pushes its calls to
    /// `spawn_queue`.
    pub(crate) fn new(socket: BufferedSocket<I>, spawn_queue: SpawnQueue) -> Self {
        let wake_flag = Arc::new(WakeFlag::default());
        let waker = Waker::from(Arc::clone(&wake_flag));
        Self { socket, spawn_queue, running: FuturesUnordered::new(), wake_flag, waker }
    }

    /// Runs the connection and its calls until the connection finishes. Cancel safe.
    pub(crate) async fn run<C: Future>(&mut self, mut connection: Pin<&mut C>) -> C::Output {
        poll_fn(|context| self.poll(connection.as_mut(), context)).await
    }

    fn poll<C: Future>(
        &mut self,
        mut connection: Pin<&mut C>,
        context: &mut Context<'_>,
    ) -> Poll<C::Output> {
        self.wake_flag.task.register(context.waker());
        let mut inner = Context::from_waker(&self.waker);
        for _ in 0..ROUNDS_MAX {
            self.wake_flag.start_round();
            batch_requests(|| poll_calls(&mut self.running, &mut inner));
            if let Poll::Ready(output) = connection.as_mut().poll(&mut inner) {
                return Poll::Ready(output);
            }
            let new_calls = self.spawn_queue.take();
            if new_calls.is_empty() && self.wake_flag.try_idle() {
                self.socket.send(&mut inner);
                return Poll::Pending;
            }
            self.running.extend(new_calls);
        }
        self.socket.send(&mut inner);
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

/// Polls all calls that can make progress.
fn poll_calls(running: &mut FuturesUnordered<CallFuture>, context: &mut Context<'_>) {
    while let Poll::Ready(Some(())) = running.poll_next_unpin(context) {}
}

const IDLE: u8 = 0;
const POLLING: u8 = 1;
const NOTIFIED: u8 = 2;

/// Wakes the task if it is idle, and otherwise only records the wake-up. tokio would wake another
/// thread for a task that wakes itself.
#[derive(Default)]
struct WakeFlag {
    state: AtomicU8,
    task: AtomicWaker,
}

impl WakeFlag {
    /// Starts a polling round, which consumes all earlier wake-ups.
    fn start_round(&self) {
        self.state.swap(POLLING, Ordering::AcqRel);
    }

    /// Goes idle and returns `true`, unless a wake-up arrived since [`Self::start_round`]. Once
    /// idle, a wake-up wakes the task.
    fn try_idle(&self) -> bool {
        let result =
            self.state.compare_exchange(POLLING, IDLE, Ordering::AcqRel, Ordering::Acquire);
        result.is_ok()
    }
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.swap(NOTIFIED, Ordering::AcqRel) == IDLE {
            self.task.wake();
        }
    }
}
