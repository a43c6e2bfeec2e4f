//! Integration tests of sagas with an in-memory store and fake services.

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
