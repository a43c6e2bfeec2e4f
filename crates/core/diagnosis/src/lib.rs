//! Why something is not well: from effect to cause.
//!
//! Pure: [`SystemFacts`] in, [`Cause`]s out, the most likely first. A service that waits leads to the one that it waits
//! for, a probe that fails to what the program printed, a refused connection to the service whose address it is. At
//! the end of that walk stands a rule of one table, `rules.rs`, which knows what programs say when something is
//! wrong, and what to do about it. Where no rule fits, the most telling line that the program printed stands in.
//!
//! Why an instance waits, how it ended and how a probe failed is said by `core/placement` and the agent. Their words
//! are quoted here, not made anew.

mod address;
mod cause;
mod diagnose;
mod facts;
mod latency;
mod output;
mod request_failure;
mod response;
mod root_cause;
mod rules;
mod serving;
mod status;
mod trace;
mod walk;

pub use cause::{Cause, Reason};
pub use diagnose::{diagnose_services, diagnose_trace};
pub use facts::{
    DiskFacts, FailedRequests, GatewayResponse, InstanceCrash, ServiceFacts, SystemFacts,
    TimelineChange,
};
pub use output::{explain_line, matches_rule, taken_port};
pub use response::diagnose_response;
pub use trace::{RequestSpan, RequestTrace, SLOW_MS, SpanException, SpanRole, TraceLogLine};
