//! A rehearsal of the worst day: faults for the calls of a user's own app, and what they bring to light.
//!
//! An [`FaultProxy`] stands between each service and those who call it. It asks a [`FaultInjector`] what a call meets,
//! does that to it, and writes the call down with its answers. The storm decides by a [`FaultPlan`], a function of the seed
//! and of names: "the third call from order to payment". So a seed brings the same faults again, however long each
//! call takes.
//!
//! What is wrong is said by the app itself. [`RehearsalFinding`]s name services that did twice what they were asked twice, that
//! ended by themselves or did not come back, and what the user's own load and checks say. Whoever runs the app
//! (`synod rehearse`) starts it, kills what the intermediary asks it to, and gathers the findings in a [`RehearsalReport`].

pub mod app;
mod call;
mod external;
mod fault;
mod fault_proxy;
mod idempotency;
mod injector;
mod plan;
mod report;
mod trace;

pub use call::{RecordedCall, RecordedResponse};
pub use external::{ExternalAddress, external_addresses};
pub use fault::CallFault;
pub use fault_proxy::{CallEdge, EdgeUpstream, FaultProxy, KillRequest, KillTarget};
pub use idempotency::{ResponseDifference, compare_bodies};
pub use injector::{CallerKind, FaultInjector, PendingCall};
pub use plan::FaultPlan;
pub use report::{RehearsalFinding, RehearsalReport};
