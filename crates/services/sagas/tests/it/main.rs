//! Sagas over a store, with services that the tests play.

mod clock;
mod crashes;
mod decisions;
mod events;
mod failures;
mod nested;
mod outcomes;
mod restores;
mod steps;
mod storage;
mod trial;
mod triggers;
mod waits;
mod world;
