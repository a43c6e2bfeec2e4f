//! Flat combining: the thread that submits work also runs the core.
//!
//! Waking a thread costs more than the work itself, so a submitter runs the core at once if it is
//! free. A read then needs no other thread. A write wakes only the log writer, which runs the core
//! after the sync. If the core is locked, the submitter leaves its work to the lock holder. The
//! dedicated core thread handles timers, long operations and backlogs.
//!
//! No work may be missed. A submitter sets `has_work` before it tries the lock, and a lock holder
//! checks `has_work` after it unlocks. If the two race, at least one sees the other.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use crate::sync::{
    AtomicBool, Mutex, MutexGuard, OnceLock, Ordering, PoisonError, Thread, current, fence, park,
    park_timeout, run_or_defer,
};

/// The most steps that a submitter runs before it leaves the remaining work to the core thread.
const INLINE_STEPS_MAX: usize = 4;

/// A state machine that one thread at a time runs.
pub(crate) trait Core {
    /// Processes queued work and due timers. Returns whether the queue was drained.
    fn step(&mut self) -> bool;

    /// Returns whether the core has stopped permanently.
    fn is_finished(&self) -> bool;

    /// Returns how long the core thread may park, or `None` for no limit. Records the wake-up time
    /// for [`is_due_early`](Self::is_due_early).
    fn prepare_park(&mut self) -> Option<Duration>;

    /// Returns whether a timer is due before the [parked](Self::prepare_park) core thread wakes.
    fn is_due_early(&self) -> bool;
}

#[derive(Debug)]
pub(crate) struct Combiner<C> {
    /// `None` before the core thread starts and after it exits.
    core: Mutex<Option<C>>,
    /// Set when submitted work may still be unprocessed.
    has_work: AtomicBool,
    thread: OnceLock<Thread>,
}

impl<C> Default for Combiner<C> {
    fn default() -> Self {
        Self { core: Mutex::new(None), has_work: AtomicBool::new(false), thread: OnceLock::new() }
    }
}

impl<C: Core> Combiner<C> {
    /// Wakes the core thread to process newly submitted work.
    pub(crate) fn defer_to_core_thread(&self) {
        self.has_work.store(true, Ordering::SeqCst);
        self.wake_thread();
    }

    /// Processes newly submitted work on this thread, unless another thread is running the core.
    pub(crate) fn run_inline(&self) {
        self.has_work.store(true, Ordering::SeqCst);
        for _ in 0..INLINE_STEPS_MAX {
            // Pairs with the fence in `has_work`: either the lock is free here, or its holder sees
            // the work after unlocking.
            fence(Ordering::SeqCst);
            let Ok(mut slot) = self.core.try_lock() else { return };
            self.run_step(&mut slot);
            let is_thread_needed = |core: &C| core.is_finished() || core.is_due_early();
            let is_thread_needed = slot.as_ref().is_none_or(is_thread_needed);
            drop(slot);
            if is_thread_needed {
                return self.wake_thread();
            }
            if !self.has_work() {
                return;
            }
        }
        self.wake_thread();
    }

    /// Runs the core until it finishes, then calls `on_finish` and drops the core. A panic in the
    /// core skips `on_finish`.
    pub(crate) fn run_core_thread(&self, core: C, on_finish: impl FnOnce()) {
        let _ = self.thread.set(current());
        *self.lock_core() = Some(core);
        loop {
            let mut slot = self.lock_core();
            self.run_step(&mut slot);
            // The slot is empty if the core panicked.
            let Some(core) = &mut *slot else { return };
            if core.is_finished() {
                on_finish();
                *slot = None;
                return;
            }
            let timeout = core.prepare_park();
            drop(slot);
            match timeout {
                _ if self.has_work() => {}
                Some(timeout) => park_timeout(timeout),
                None => park(),
            }
        }
    }

    /// Runs one step unless the core has finished. A core that panics is dropped, which fails all
    /// pending requests.
    fn run_step(&self, slot: &mut Option<C>) {
        let Some(core) = slot.as_mut().filter(|core| !core.is_finished()) else { return };
        self.has_work.store(false, Ordering::SeqCst);
        match catch_unwind(AssertUnwindSafe(|| core.step())) {
            Ok(true) => {}
            Ok(false) => self.has_work.store(true, Ordering::SeqCst),
            Err(_) => *slot = None,
        }
    }

    /// Checks for new work. Call it after unlocking the core.
    fn has_work(&self) -> bool {
        fence(Ordering::SeqCst);
        self.has_work.load(Ordering::SeqCst)
    }

    fn wake_thread(&self) {
        self.thread.get().into_iter().for_each(Thread::unpark);
    }

    fn lock_core(&self) -> MutexGuard<'_, Option<C>> {
        // Panics in the core are caught before the lock is released.
        self.core.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<C: Core + 'static> Combiner<C> {
    /// Schedules [`run_inline`](Self::run_inline) for after concurrent requests have been queued,
    /// so that they share a step.
    pub(crate) fn run_inline_batched(self: &Arc<Self>) {
        self.has_work.store(true, Ordering::SeqCst);
        let combiner = Arc::clone(self);
        run_or_defer(move || {
            // Another step may have processed the work already.
            if combiner.has_work() {
                combiner.run_inline();
            }
        });
    }
}
