//! What layers rely on, over an in-memory store that can fail.

mod candidate;
mod range_watcher;
