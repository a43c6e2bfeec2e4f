//! Checks the watch hub, the lock queue and the connection driver for lost wake-ups, under
//! shuttle's random schedules.
//!
//! The crate's source files are included by path. They use shuttle's primitives through `sync`, and
//! a store that is the state machine behind a mutex. A test fails if any schedule hangs, and
//! shuttle prints how to replay that schedule.
#![allow(dead_code, unreachable_pub, reason = "the included files are only partly used")]

mod call;
mod calls;
mod locks;
mod status_cache;
mod store;
mod sync;
mod watchers;
mod watches;

#[path = "../../src/buffered_socket.rs"]
mod buffered_socket;
#[path = "../../src/connection.rs"]
mod connection;
#[path = "../../src/convert.rs"]
mod convert;
#[path = "../../src/error.rs"]
mod error;
#[path = "../../src/queue.rs"]
mod queue;

use error::Error;

/// Runs `test` under random schedules, which differ on each run of the suite.
fn explore(schedules: usize, test: fn()) {
    let mut config = shuttle::Config::new();
    config.stack_size = 1 << 20;
    let schedules = shuttle::scheduler::RandomScheduler::new(schedules);
    shuttle::Runner::new(schedules, config).run(test);
}
