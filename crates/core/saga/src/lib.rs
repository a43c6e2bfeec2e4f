//! Sagas: steps that several services do, and undo when a later one can't be done.
//!
//! [`Saga`] is a value. Whoever drives it tells [`step`](Saga::step) what happened, stores the [`Journal`] when it has
//! changed, and then asks whom the [`Outputs`] name. A driver that dies is followed by one that goes on from the last
//! journal: it asks again whoever may have been asked. So each step is asked at least once, in an order that holds
//! across drivers, and services have to know a request again.
//!
//! Up to the *pivot* a saga can be undone. Past it the only way is forward.
//!
//! Not here: what steps are about, what was answered, and how both travel.

mod journal;
mod order;
mod plan;
mod saga;

pub use journal::{Entry, Journal, STUCK_AFTER, Stage, Turn};
pub use plan::{Kind, Plan, Step};
pub use saga::{Ask, Decision, Input, Outcome, Outputs, Saga, State, Way};
