//! Loom models of the primitives in `src/sync.rs`.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
pub(crate) use std::sync::{OnceLock, PoisonError};
use std::time::Duration;

use loom::sync::Condvar;
pub(crate) use loom::sync::atomic::{AtomicBool, Ordering, fence};

pub(crate) use crate::batch::run_or_defer;

/// A spin lock whose `try_lock` can fail. Loom does not explore that case for its own mutex.
#[derive(Debug)]
pub(crate) struct Mutex<T> {
    is_locked: AtomicBool,
    value: std::sync::Mutex<T>,
}

#[derive(Debug)]
pub(crate) struct MutexGuard<'a, T> {
    is_locked: &'a AtomicBool,
    value: Option<std::sync::MutexGuard<'a, T>>,
}

impl<T> Mutex<T> {
    pub(crate) fn new(value: T) -> Self {
        Self { is_locked: AtomicBool::new(false), value: std::sync::Mutex::new(value) }
    }

    pub(crate) fn try_lock(&self) -> Result<MutexGuard<'_, T>, ()> {
        let acquired =
            self.is_locked.compare_exchange(false, true, Ordering::Acquire, Ordering::Relaxed);
        acquired.map_err(drop)?;
        let value = self.value.try_lock().expect("the flag guarantees exclusive access");
        Ok(MutexGuard { is_locked: &self.is_locked, value: Some(value) })
    }

    pub(crate) fn lock(&self) -> Result<MutexGuard<'_, T>, PoisonError<MutexGuard<'_, T>>> {
        loop {
            match self.try_lock() {
                Ok(guard) => return Ok(guard),
                Err(()) => loom::thread::yield_now(),
            }
        }
    }
}

impl<T> Deref for MutexGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.value.as_ref().expect("guard is present until drop")
    }
}

impl<T> DerefMut for MutexGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        self.value.as_mut().expect("guard is present until drop")
    }
}

impl<T> Drop for MutexGuard<'_, T> {
    fn drop(&mut self) {
        self.value = None;
        self.is_locked.store(false, Ordering::Release);
    }
}

/// A parkable thread. Loom's own must not be unparked while it waits for a lock.
#[derive(Clone, Debug, Default)]
pub(crate) struct Thread(Arc<(loom::sync::Mutex<bool>, Condvar)>);

loom::thread_local! {
    static THIS: Thread = Thread::default();
}

impl Thread {
    pub(crate) fn unpark(&self) {
        let (is_woken, condvar) = &*self.0;
        *is_woken.lock().unwrap() = true;
        condvar.notify_one();
    }
}

pub(crate) fn current() -> Thread {
    THIS.with(Thread::clone)
}

pub(crate) fn park() {
    let this = current();
    let (is_woken, condvar) = &*this.0;
    let mut woken = is_woken.lock().unwrap();
    while !*woken {
        woken = condvar.wait(woken).unwrap();
    }
    *woken = false;
}

/// Never times out, because correctness must not depend on the timeout.
pub(crate) fn park_timeout(_: Duration) {
    park();
}

/// Wraps loom's `thread_local!`, which does not support `const` initializers.
macro_rules! without_const {
    ($(#[$about:meta])* static $name:ident: $type:ty = const { $value:expr };) => {
        loom::thread_local! { $(#[$about])* static $name: $type = $value; }
    };
}
pub(crate) use without_const as thread_local;
