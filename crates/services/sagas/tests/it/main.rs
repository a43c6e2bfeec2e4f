//! Sagas over a store, with services that the tests play.

mod crashes;
mod decisions;
mod events;
mod failures;
mod flaky;
mod nested;
mod steps;
mod storage;
mod trial;
mod triggers;
mod world;
