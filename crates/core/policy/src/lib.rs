//! The decisions of the gateway's policies. Time and randomness arrive as arguments.

mod aggregate;
mod balancer;
mod call_limits;
mod cors;
mod encoding;
mod rate;
mod retry;
mod timeout_header;

pub use aggregate::{
    AggregatePlan, AggregatePlanError, AggregatePlanErrorKind, PlannedPart, TemplateValueError,
    failed_part_status,
};
pub use balancer::{AttemptOutcome, AttemptTicket, HealthBalancer};
pub use call_limits::{CallLimits, grpc_as_http_status};
pub use cors::{allows_origin, check_preflight};
pub use encoding::{accepts_gzip, is_compressible};
pub use rate::{RateDecision, RateLimiter, client_network};
pub use retry::{RetryBudget, retry_delay};
pub use timeout_header::{format_grpc_timeout, parse_grpc_timeout, parse_timeout_ms};
