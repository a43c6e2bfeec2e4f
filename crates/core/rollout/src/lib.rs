//! The decisions behind rollouts, autoscaling and the runs of tasks.
//!
//! Nothing here reads a clock or the store. `services/automation` supplies the records, the
//! measurements and the time, and writes the results.

mod autoscaler;
mod gate;
mod runs;
mod sample;
mod step;

pub use autoscaler::{Autoscaler, ServiceLoad};
pub use gate::{GateVerdict, evaluate};
pub use runs::{follow_instances, follow_schedule};
pub use sample::{SlowTrace, StepId, StepSample, VersionSample};
pub use step::{StepDecision, StepView, decide_step};
