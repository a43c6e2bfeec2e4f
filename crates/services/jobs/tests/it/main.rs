//! Integration tests from manifest to running instances, with an in-memory store and a paused
//! clock.

mod agent;
mod apply;
mod assignments;
mod caller_env;
mod cluster;
mod corrupt;
mod epoch;
mod home;
mod races;
mod rebuilding;
mod released;
mod running;
mod simulation;
