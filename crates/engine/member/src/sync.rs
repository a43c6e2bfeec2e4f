//! The combiner's synchronization primitives. The `interleavings` test replaces them with loom
//! models.

pub(crate) use std::sync::atomic::{AtomicBool, Ordering, fence};
pub(crate) use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
pub(crate) use std::thread::{Thread, current, park, park_timeout};

pub(crate) use synod_store::run_or_defer;
