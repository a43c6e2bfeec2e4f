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
use crate::wire::Wire;

/// How often calls and connection may give each other something to do before others have their turn.
const ROUNDS_MAX: usize = 32;

type Call = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Takes the calls that a connection begins.
#[derive(Clone, Default)]
pub(crate) struct Begun(Arc<Mutex<Vec<Call>>>);

impl Begun {
    pub(crate) fn push(&self, call: Call) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(call);
    }

    fn take(&self) -> Vec<Call> {
        mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// The calls of a connection that are under way. Dropped, they end where they stand.
pub(crate) struct Calls<I> {
    wire: Wire<I>,
    begun: Begun,
    running: FuturesUnordered<Call>,
    bell: Arc<Bell>,
    /// Rings the bell.
    waker: Waker,
}

impl<I: AsyncWrite + Unpin> Calls<I> {
    /// The calls that are put into `begun`, by a connection that writes to `wire`.
    pub(crate) fn new(wire: Wire<I>, begun: Begun) -> Self {
        let bell = Arc::new(Bell::default());
        let waker = Waker::from(Arc::clone(&bell));
        Self { wire, begun, running: FuturesUnordered::new(), bell, waker }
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
        self.bell.task.register(context.waker());
        let mut inner = Context::from_waker(&self.waker);
        for _ in 0..ROUNDS_MAX {
            self.bell.begin();
            batch_requests(|| go_on(&mut self.running, &mut inner));
            if let Poll::Ready(end) = connection.as_mut().poll(&mut inner) {
                return Poll::Ready(end);
            }
            let begun = self.begun.take();
            if begun.is_empty() && self.bell.rest() {
                self.wire.send(&mut inner);
                return Poll::Pending;
            }
            self.running.extend(begun);
        }
        self.wire.send(&mut inner);
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

/// Lets the calls go on that can.
fn go_on(running: &mut FuturesUnordered<Call>, context: &mut Context<'_>) {
    while let Poll::Ready(Some(())) = running.poll_next_unpin(context) {}
}

const AT_REST: u8 = 0;
const AT_WORK: u8 = 1;
const RUNG: u8 = 2;

/// Wakes the task. While that is at work it only notes that there is more to do: tokio would have
/// another thread woken for a task that wakes itself.
#[derive(Default)]
struct Bell {
    state: AtomicU8,
    task: AtomicWaker,
}

impl Bell {
    /// Everything that rang before is seen to from here on.
    fn begin(&self) {
        self.state.swap(AT_WORK, Ordering::AcqRel);
    }

    /// Whether nothing rang since it [began](Self::begin). What rings from now on wakes the task.
    fn rest(&self) -> bool {
        let rested =
            self.state.compare_exchange(AT_WORK, AT_REST, Ordering::AcqRel, Ordering::Acquire);
        rested.is_ok()
    }
}

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.swap(RUNG, Ordering::AcqRel) == AT_REST {
            self.task.wake();
        }
    }
}
