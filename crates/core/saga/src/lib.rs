//! Sagas: steps that several services do, and undo when a later one can't be done.
//!
//! [`SagaMachine`] is a value. Whoever drives it tells [`step`](SagaMachine::step) what happened, stores the [`SagaJournal`] when it has
//! changed, and then asks whom the [`SagaOutputs`] name. A driver that dies is followed by one that goes on from the last
//! journal: it asks again whoever may have been asked. So each step is asked at least once, in an order that holds
//! across drivers, and services have to know a request again.
//!
//! Up to the *pivot* a saga can be undone. Past it the only way is forward.
//!
//! Not here: what steps are about, what was answered, and how both travel.

mod journal;
mod machine;
mod plan;
mod undo_order;

pub use journal::{AbortReason, STUCK_AFTER, SagaJournal, StepEntry, StepStage};
pub use machine::{
    OperatorDecision, SagaInput, SagaMachine, SagaOutputs, SagaState, StepDirection, StepOutcome,
    StepRequest,
};
pub use plan::{PlanStep, SagaPlan, StepKind};
