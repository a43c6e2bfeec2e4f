//! Root cause analysis for `synod why`.
//!
//! The crate is pure: it takes [`SystemFacts`] and returns [`Cause`]s, the most likely first. It
//! follows a waiting service to its dependency, a failed probe to the program's output, and a
//! refused connection to the service at that address. It then matches the output against
//! `rules.rs`, a table of known errors and their remedies. If no rule matches, it reports the
//! exception. Without one, it says that the cause is unknown and quotes the evidence.
//!
//! Descriptions of waits, exits and probe failures come from `core/placement` and the agent, and
//! are quoted unchanged.
//!
//! A [`RuleReview`] finds the rules that the calls in a mesh lack.

mod address;
mod cause;
mod diagnose;
mod error_chain;
mod facts;
mod latency;
mod later_work;
mod line_kind;
mod mesh;
mod output;
mod placement;
mod pods;
mod request_failure;
mod response;
mod root_cause;
mod rules;
mod serving;
mod span_output;
mod status;
mod trace;
mod walk;

pub use cause::{Cause, Reason};
pub use diagnose::{diagnose_services, diagnose_trace};
pub use facts::{
    DiskFacts, FailedRequests, GatewayResponse, InstanceCrash, ServiceFacts, SystemFacts,
    TimelineChange,
};
pub use later_work::{diagnose_trace_and_later_work, diagnose_work_item};
pub use line_kind::is_status_report;
pub use mesh::{RuleReview, RuleSuggestion, SuggestedList, deciding_app};
pub use output::{explain_line, matches_rule, taken_port};
pub use response::{MESH_DENIED, diagnose_response};
pub use rules::CONNECTION_FAILED;
pub use rules::UNKNOWN;
pub use trace::{
    RequestSpan, RequestTrace, SLOW_MS, SpanException, SpanRole, TraceLogLine, WorkItem,
};
