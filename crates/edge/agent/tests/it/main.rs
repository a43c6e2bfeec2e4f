//! Tests the agent with real shims and processes over an in-memory store.

mod data_directories;
mod harness;
mod missing_records;
mod probing;
mod registration;
mod released;
mod restarting;
mod starting;
mod stopping;
mod users;
