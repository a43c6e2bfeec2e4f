//! No wake-up is lost: the watch hub, the queue of locks and the calls of a connection, run by shuttle in
//! one order of steps after the other.
//!
//! The files under test are those of the crate. They find shuttle's primitives in `sync`, and a store that
//! is the state machine under a lock. A test that hangs in some order fails, and shuttle prints how to run
//! that order again.
#![allow(dead_code, unreachable_pub, reason = "the files have more than is used here")]

mod call;
mod calls;
mod locks;
mod status_cache;
mod store;
mod sync;
mod watchers;
mod watches;

#[path = "../../src/connection.rs"]
mod connection;
#[path = "../../src/convert.rs"]
mod convert;
#[path = "../../src/error.rs"]
mod error;
#[path = "../../src/queue.rs"]
mod queue;
#[path = "../../src/wire.rs"]
mod wire;

use error::Error;

/// Runs a test in so many orders. Each run of the suite tries others.
fn explore(schedules: usize, test: fn()) {
    let mut config = shuttle::Config::new();
    config.stack_size = 1 << 20;
    let schedules = shuttle::scheduler::RandomScheduler::new(schedules);
    shuttle::Runner::new(schedules, config).run(test);
}
