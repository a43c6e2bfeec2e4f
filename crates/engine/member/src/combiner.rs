//! Who works on the core: flat combining.
//!
//! A thread that brings work does it at once if no other thread is at work on the core. A read is
//! answered so without another thread, and a write wakes only the one that waits for the disk, which
//! then carries on with the core itself: every thread woken costs more than what it is woken for. A
//! thread that finds the core taken leaves its work to the one that is there. The core's own thread
//! looks after timers, after what is long, and after what has piled up.
//!
//! Nothing may be left lying. Whoever leaves the core looks for work once more, and whoever brings
//! work says so before trying the core: of two threads that do so at the same time, one sees the other.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use crate::sync::{
    AtomicBool, Mutex, MutexGuard, OnceLock, Ordering, PoisonError, Thread, current, fence, park,
    park_timeout, run_or_defer,
};

/// Turns that a thread takes which has other things to do. What comes in meanwhile is for the core's
/// own thread then.
const INLINE_STEPS_MAX: usize = 4;

/// What is worked on by one thread at a time.
pub(crate) trait Core {
    /// Does what has come and what is due. Returns whether all that has come was taken.
    fn step(&mut self) -> bool;

    /// Whether there are no turns any more.
    fn is_finished(&self) -> bool;

    /// How long there is nothing to do unless something comes; `None` for ever. The core's own thread
    /// asks, and is back by then.
    fn prepare_park(&mut self) -> Option<Duration>;

    /// Whether something is due before the thread that [rests](Self::rest) is back.
    fn is_due_early(&self) -> bool;
}

#[derive(Debug)]
pub(crate) struct Combiner<C> {
    /// `None` before the core's thread begins and after it has ended.
    core: Mutex<Option<C>>,
    /// Something was brought that nobody may have seen yet.
    has_work: AtomicBool,
    thread: OnceLock<Thread>,
}

impl<C> Default for Combiner<C> {
    fn default() -> Self {
        Self { core: Mutex::new(None), has_work: AtomicBool::new(false), thread: OnceLock::new() }
    }
}

impl<C: Core> Combiner<C> {
    /// Leaves what was just brought to the core's own thread.
    pub(crate) fn defer_to_core_thread(&self) {
        self.has_work.store(true, Ordering::SeqCst);
        self.wake_thread();
    }

    /// Does what was just brought, unless another thread is at work on the core already.
    pub(crate) fn run_inline(&self) {
        self.has_work.store(true, Ordering::SeqCst);
        for _ in 0..INLINE_STEPS_MAX {
            // With the one in `has_work`: either the core is free here, or the thread that leaves it
            // sees that there is work.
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

    /// Looks after the core until that is over, and says so by `end` before it is dropped. One that
    /// panics is dropped without.
    pub(crate) fn run_core_thread(&self, core: C, on_finish: impl FnOnce()) {
        let _ = self.thread.set(current());
        *self.lock_core() = Some(core);
        loop {
            let mut slot = self.lock_core();
            self.run_step(&mut slot);
            // It is gone if it panicked.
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

    /// Lets the core take a turn if it can. One that panics is gone, and everybody who waits for it
    /// hears so.
    fn run_step(&self, slot: &mut Option<C>) {
        let Some(core) = slot.as_mut().filter(|core| !core.is_finished()) else { return };
        self.has_work.store(false, Ordering::SeqCst);
        match catch_unwind(AssertUnwindSafe(|| core.step())) {
            Ok(true) => {}
            Ok(false) => self.has_work.store(true, Ordering::SeqCst),
            Err(_) => *slot = None,
        }
    }

    /// To be asked after the core was left.
    fn has_work(&self) -> bool {
        fence(Ordering::SeqCst);
        self.has_work.load(Ordering::SeqCst)
    }

    fn wake_thread(&self) {
        self.thread.get().into_iter().for_each(Thread::unpark);
    }

    fn lock_core(&self) -> MutexGuard<'_, Option<C>> {
        // Panics of the core are caught while it is held.
        self.core.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<C: Core + 'static> Combiner<C> {
    /// Does what was just brought when all that comes with it is there as well.
    pub(crate) fn run_inline_batched(self: &Arc<Self>) {
        self.has_work.store(true, Ordering::SeqCst);
        let combiner = Arc::clone(self);
        run_or_defer(move || {
            // Whoever took a turn since then has done this, too.
            if combiner.has_work() {
                combiner.run_inline();
            }
        });
    }
}
