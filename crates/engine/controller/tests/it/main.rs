//! Tests against an in-memory store with injected faults.

mod candidate;
mod range_watcher;
