//! The state machine of a saga: steps across several services, which are undone if a later step
//! fails.
//!
//! [`SagaMachine`] does no I/O. A driver passes inputs to [`step`](SagaMachine::step), stores the
//! [`SagaJournal`] if it has changed, and then sends the requests in [`SagaOutputs`]. After a
//! crash, the next driver resumes from the stored journal and repeats every request that may have
//! been sent. Requests are thus sent at least once, in an order that holds across drivers, and
//! services must be idempotent.
//!
//! A saga can be undone until it reaches its *pivot* step. After that it only moves forward.
//!
//! Request bodies, response bodies and transport are up to the driver.

mod journal;
mod machine;
mod plan;
mod undo_order;

pub use journal::{AbortReason, STUCK_AFTER_FAILURES, SagaJournal, StepEntry, StepStage};
pub use machine::{
    OperatorDecision, SagaInput, SagaMachine, SagaOutputs, SagaState, StepDirection, StepOutcome,
    StepRequest,
};
pub use plan::{PlanStep, SagaPlan, StepKind};
