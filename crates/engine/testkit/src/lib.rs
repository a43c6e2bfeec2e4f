//! Shared test support. Product crates use it only as a dev-dependency.

pub mod conformance;
mod memory_store;

pub use memory_store::MemoryStore;
