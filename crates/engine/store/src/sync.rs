//! Re-exports `thread_local`, so that concurrency tests can substitute a model.

pub(crate) use std::thread_local;
