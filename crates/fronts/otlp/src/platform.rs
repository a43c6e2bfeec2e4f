//! Converts what Synod itself measures to OTLP, and records it beside the telemetry of apps.

mod call_spans;
mod metrics;
mod request_spans;
mod slow_writes;

pub use call_spans::call_tracer;
pub use metrics::{record_traffic, record_usage};
pub use request_spans::record_requests;
pub use slow_writes::{WriteTimings, record_slow_writes};
