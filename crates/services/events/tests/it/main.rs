//! Events over a store in memory, on a clock that runs as fast as nothing else happens.

mod changing;
mod checkpoints;
mod deliveries;
mod pending_work;
mod pulling;
mod rebuilding;
mod removing;
mod restarting;
mod room;
mod skipping;
mod time;
mod timer_order;
mod world;
