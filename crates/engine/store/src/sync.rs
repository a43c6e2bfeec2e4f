//! Re-exports `thread_local`, so that concurrency tests can substitute the model checker's version.

pub(crate) use std::thread_local;
