//! Synchronization primitives. `tests/interleavings` compiles the same source files against
//! shuttle's versions of these, to explore different schedules.

pub(crate) use std::sync::atomic::AtomicU8;
pub(crate) use std::sync::{Mutex, MutexGuard};

pub(crate) use futures_util::task::AtomicWaker;
pub(crate) use synod_task::Tasks;
pub(crate) use tokio::time::{sleep, timeout};
