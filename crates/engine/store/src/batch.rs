//! Batches the requests of one thread.
//!
//! A member processes a request on the thread that submits it, so the first of several requests
//! would be written and replicated alone. Within [`batch_requests`], processing is deferred until
//! all are submitted. A thread that serves many clients can instead [enable] batching permanently,
//! and [flush] before it parks.
//!
//! [enable]: enable_batching
//! [flush]: flush_batch

use std::cell::RefCell;

use crate::sync::thread_local;

/// A batching thread flushes at this size even if it is still busy, so that the disk works in
/// parallel.
const BATCH_MAX: usize = 64;

type DeferredWork = Box<dyn FnOnce()>;

thread_local! {
    /// This thread's current batch, if batching is active.
    static BATCH: RefCell<Option<WorkBatch>> = const { RefCell::new(None) };
}

struct WorkBatch {
    deferred: Vec<DeferredWork>,
    max: usize,
}

impl WorkBatch {
    fn new(max: usize) -> Self {
        Self { deferred: Vec::new(), max }
    }
}

/// Runs `submit`, then processes its requests as one batch.
pub fn batch_requests<T>(submit: impl FnOnce() -> T) -> T {
    // Flush even if `submit` panics, because other callers may wait for its requests.
    let _guard = BatchGuard(BATCH.with(|batch| batch.replace(Some(WorkBatch::new(usize::MAX)))));
    submit()
}

/// Defers this thread's requests until [`flush_batch`], or until the batch is full. Intended for a
/// single-threaded runtime that flushes whenever it is idle.
pub fn enable_batching() {
    BATCH.with(|batch| batch.replace(Some(WorkBatch::new(BATCH_MAX))));
}

/// Processes this thread's deferred requests.
pub fn flush_batch() {
    let take = |batch: &mut WorkBatch| std::mem::take(&mut batch.deferred);
    let deferred = BATCH.with(|batch| batch.borrow_mut().as_mut().map(take));
    deferred.into_iter().flatten().for_each(|work| work());
}

/// Defers `work` to the end of the current batch, or runs it immediately if there is none. For
/// `Store` implementations.
pub fn run_or_defer(work: impl FnOnce() + 'static) {
    let (immediate, is_full) = BATCH.with(|batch| match &mut *batch.borrow_mut() {
        Some(batch) => {
            batch.deferred.push(Box::new(work));
            (None, batch.deferred.len() >= batch.max)
        }
        None => (Some(work), false),
    });
    if let Some(work) = immediate {
        work();
    }
    if is_full {
        flush_batch();
    }
}

/// Restores the enclosing batch and flushes the current one on drop.
struct BatchGuard(Option<WorkBatch>);

impl Drop for BatchGuard {
    fn drop(&mut self) {
        let batch = BATCH.with(|batch| batch.replace(self.0.take()));
        batch.into_iter().flat_map(|batch| batch.deferred).for_each(|work| work());
    }
}
