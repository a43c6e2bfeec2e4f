//! Tests of the saga state machine with failing services and crashing drivers.

mod cases;
mod driver;
mod faults;
