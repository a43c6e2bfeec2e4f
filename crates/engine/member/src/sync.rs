//! What threads meet at. The tests of interleavings put a model of the same in its place.

pub(crate) use std::sync::atomic::{AtomicBool, Ordering, fence};
pub(crate) use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
pub(crate) use std::thread::{Thread, current, park, park_timeout};

pub(crate) use synod_store::run_or_defer;
