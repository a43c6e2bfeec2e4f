//! A connection and its calls, as one task.
//!
//! hyper begins a future for each call. As tasks of their own they would cost more than what most of
//! them do: when a batch of writes is done, a wake-up for each, often of another thread, and one more
//! of the connection for each answer, which then leaves alone. Here one wake-up serves all calls that
//! can go on, and their answers leave together.

use std::future::{Future, poll_fn};
use std::mem;
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use synod_store::batch;
use tokio::io::AsyncWrite;

use crate::sync::{AtomicU8, AtomicWaker, Mutex};
use crate::wire::BufferedSocket;

/// How often calls and connection may give each other something to do before others have their turn.
const ROUNDS_MAX: usize = 32;

type CallFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Takes the calls that a connection begins.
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

/// The calls of a connection that are under way. Dropped, they end where they stand.
pub(crate) struct ConnectionDriver<I> {
    socket: BufferedSocket<I>,
    spawn_queue: SpawnQueue,
    running: FuturesUnordered<CallFuture>,
    wake_flag: Arc<WakeFlag>,
    /// Rings the bell.
    waker: Waker,
}

impl<I: AsyncWrite + Unpin> ConnectionDriver<I> {
    /// The calls that are put into `begun`, by a connection that writes to `wire`.
    pub(crate) fn new(socket: BufferedSocket<I>, spawn_queue: SpawnQueue) -> Self {
        let wake_flag = Arc::new(WakeFlag::default());
        let waker = Waker::from(Arc::clone(&wake_flag));
        Self { socket, spawn_queue, running: FuturesUnordered::new(), wake_flag, waker }
    }

    /// Runs the connection to its end, and its calls meanwhile. Cancel safe.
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

/// Lets the calls go on that can.
fn poll_calls(running: &mut FuturesUnordered<CallFuture>, context: &mut Context<'_>) {
    while let Poll::Ready(Some(())) = running.poll_next_unpin(context) {}
}

const IDLE: u8 = 0;
const POLLING: u8 = 1;
const NOTIFIED: u8 = 2;

/// Wakes the task. While that is at work it only notes that there is more to do: tokio would have
/// another thread woken for a task that wakes itself.
#[derive(Default)]
struct WakeFlag {
    state: AtomicU8,
    task: AtomicWaker,
}

impl WakeFlag {
    /// Everything that rang before is seen to from here on.
    fn start_round(&self) {
        self.state.swap(POLLING, Ordering::AcqRel);
    }

    /// Whether nothing rang since it [began](Self::begin). What rings from now on wakes the task.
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
