//! Sagas of apps: steps that several services do, and undo when a later one can't be done.
//!
//! What comes next is decided by `core/saga`. The conductor drives all sagas of an app that run: it stores what has
//! changed, asks services, and publishes events, in one write a step. [`Sagas`] is for whoever begins one, asks how it
//! stands, or decides about it. They meet in the app's keyspace alone:
//!
//! | key | value | written by |
//! |---|---|---|
//! | `sagas/<id>` | a saga that runs: its definition, its input, its journal, and what services answered | who begins it; the conductor; who decides about it |
//! | `stuck/<id>` | nothing: the saga needs a person, or a service that works again | the conductor |
//! | `sagas-heard` | up to where events have begun the sagas that they begin | the herald; `up` |
//! | `nested-ends/<id>` | a copy of a nested saga's end, while the outermost saga runs | the conductor |
//! | `sagas-restored` | the position of the last event in the backup that was restored | the restore |
//! | `retention-holds/waits` | the position after which waiting sagas still need events | the conductor |
//!
//! A saga that has ended is an event, `synod.saga.done` or `synod.saga.undone`, in a stream of its own. So it takes no
//! memory, and others can listen to it.

mod clock;
mod definition;
mod end_event;
mod end_waiters;
mod error;
mod event_matcher;
mod id;
mod idempotency;
mod nested_ends;
mod orchestrator;
mod record;
mod repr;
mod restore;
mod running_pages;
mod sagas;
mod start;
mod step_call;
mod trigger_consumer;
mod undo;
mod view;

pub use error::SagaError;
pub use idempotency::{CompareIds, IdMismatch, IdempotencyReport, check_idempotency};
pub use sagas::{
    DecisionRequest, DefinitionSource, RejectedSaga, RestoredDecision, RestoredReport, SagaFilter,
    Sagas, StartRequest,
};
pub use sagas::{RunningSaga, SagaCounts, TriggerBacklog};
pub use step_call::{StepTransport, http_transport};
pub use view::{SagaView, StepView};
