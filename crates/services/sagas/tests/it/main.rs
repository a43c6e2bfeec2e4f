//! Integration tests of sagas with an in-memory store and fake services.
//!
//! The prefixes `s1` to `s24` of test names number failures known from other saga engines, as in
//! the tests of `core/saga`.

mod clock;
mod crashes;
mod decisions;
mod events;
mod failures;
mod idempotency;
mod nested;
mod outcomes;
mod restores;
mod steps;
mod storage;
mod test_app;
mod triggers;
mod waits;
