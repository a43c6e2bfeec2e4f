//! Injects faults into the calls of a user's app, and reports the bugs that they expose.
//!
//! A [`FaultProxy`] sits between each service and its callers. It gets each call's fault from a
//! [`FaultInjector`], applies it, and records the call with its responses. The injector follows a
//! [`FaultPlan`], which depends only on the seed and on names, such as "the third call from order
//! to payment". A seed therefore yields the same faults regardless of timing.
//!
//! A [`RehearsalFinding`] reports a service that applied a repeated request twice, exited or did
//! not recover, or a failure of the user's own load or checks. The caller (`synod rehearse`) starts
//! the app, kills instances at the proxy's request, and collects the findings in a
//! [`RehearsalReport`].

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
