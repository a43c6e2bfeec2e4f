//! A rehearsal of the worst day: faults for the calls of a user's own app, and what they bring to light.
//!
//! An [`Intermediary`] stands between each service and those who call it. It asks a [`Storm`] what a call meets,
//! does that to it, and writes the call down with its answers. The storm decides by a [`Plan`], a function of the seed
//! and of names: "the third call from order to payment". So a seed brings the same faults again, however long each
//! call takes.
//!
//! What is wrong is said by the app itself. [`Finding`]s name services that did twice what they were asked twice, that
//! ended by themselves or did not come back, and what the user's own load and checks say. Whoever runs the app
//! (`synod rehearse`) starts it, kills what the intermediary asks it to, and gathers the findings in a [`Case`].

pub mod app;
mod call;
mod case;
mod effect;
mod fault;
mod intermediary;
mod outside;
mod plan;
mod storm;
mod trace;

pub use call::{Answer, Call};
pub use case::{Case, Finding};
pub use effect::{Difference, difference};
pub use fault::Fault;
pub use intermediary::{Edge, Intermediary, Kill, Upstream, Victim};
pub use outside::{Outside, outside};
pub use plan::Plan;
pub use storm::{Caller, Request, Storm};
