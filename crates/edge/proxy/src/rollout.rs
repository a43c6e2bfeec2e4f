//! Counts the requests to each version of a rollout, for its gate.

mod counters;
mod samples;

pub use counters::RolloutReport;
pub(crate) use counters::{RolloutCounters, StepCounter};
pub use samples::RolloutSamples;
