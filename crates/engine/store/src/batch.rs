//! Several requests at a time.
//!
//! A member sees to a request in the thread that brings it. One that brings several would have the
//! first written to disk, and sent to others, alone. Within [`batch_requests`] it waits until all are there.
//! A thread that serves many clients [gathers] what all of them bring, and [sends] it before it rests.
//!
//! [gathers]: gather
//! [sends]: send_gathered

use std::cell::RefCell;

use crate::sync::thread_local;

/// So much is brought before a thread that gathers sends it though it has more to do: the disk works meanwhile.
const BATCH_MAX: usize = 64;

type DeferredWork = Box<dyn FnOnce()>;

thread_local! {
    /// What waits for the end of [`batch_requests`], while that runs, or for the thread's rest.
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

/// Runs `bring`, which makes requests, and then has them seen to.
pub fn batch_requests<T>(submit: impl FnOnce() -> T) -> T {
    // Also when `bring` panics: others may wait for what it has brought.
    let _guard = BatchGuard(BATCH.with(|batch| batch.replace(Some(WorkBatch::new(usize::MAX)))));
    submit()
}

/// From now on this thread's requests wait until it [sends them](send_gathered), or until there are many. For a
/// runtime that calls that whenever its only thread has nothing else to do.
pub fn enable_batching() {
    BATCH.with(|batch| batch.replace(Some(WorkBatch::new(BATCH_MAX))));
}

/// Has the requests seen to that this thread has gathered.
pub fn flush_batch() {
    let take = |batch: &mut WorkBatch| std::mem::take(&mut batch.deferred);
    let deferred = BATCH.with(|batch| batch.borrow_mut().as_mut().map(take));
    deferred.into_iter().flatten().for_each(|work| work());
}

/// Does `work` at the end of [`batch_requests`], or at once outside of it. For bodies of the port.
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

/// Holds what waits for an outer end.
struct BatchGuard(Option<WorkBatch>);

impl Drop for BatchGuard {
    fn drop(&mut self) {
        let batch = BATCH.with(|batch| batch.replace(self.0.take()));
        batch.into_iter().flat_map(|batch| batch.deferred).for_each(|work| work());
    }
}
