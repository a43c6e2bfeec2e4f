//! Apps from manifest to running instances, over a store in memory and on a clock of its own.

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
