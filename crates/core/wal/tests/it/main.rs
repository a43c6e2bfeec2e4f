//! Tests of the log's public API on a model disk.

mod crash;
mod damage;
mod golden;
mod harness;
mod log;
mod model;
mod repair;
