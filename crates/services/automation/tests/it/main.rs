//! The real loops and deployer on an in-memory store and a paused clock.

mod rollouts;
mod scaling_and_runs;
mod world;
