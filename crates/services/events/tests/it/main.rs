//! Events over a store in memory, on a clock that runs as fast as nothing else happens.

mod checkpoints;
mod harness;
mod pending_work;
mod pull;
mod push;
mod quota;
mod rebuilds;
mod restart;
mod retention;
mod skipping;
mod time;
mod timer_order;
mod updates;
