//! Runs a future on a runtime without instantiating the scheduler for it.

use std::pin::Pin;

use tokio::runtime::Runtime;

/// Runs `future` to completion on `runtime`.
///
/// Use this instead of [`Runtime::block_on`]. That method is generic, so each call site compiles a
/// copy of the current-thread scheduler's loop, at the calling crate's optimisation level.
///
/// # Panics
/// Panics if the future panics, or if called from asynchronous code.
pub fn block_on<T>(runtime: &Runtime, future: impl Future<Output = T>) -> T {
    // Boxed first, because the block below would otherwise reserve space for it twice.
    let future = Box::pin(future);
    let mut output = None;
    block_on_erased(runtime, Box::pin(async { output = Some(future.await) }));
    output.expect("the future has completed")
}

fn block_on_erased(runtime: &Runtime, future: Pin<Box<dyn Future<Output = ()> + '_>>) {
    runtime.block_on(future);
}
