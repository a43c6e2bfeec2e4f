//! What happened on a node: spans, logs and metrics that services send, and events of the node itself.
//!
//! Messages come as OTLP has them ([`OtlpBatch`]) and are given back as plain values with times in
//! microseconds ([`view`]). They are kept in files of the data directory, bounded by size and age, and
//! nothing of them is ever replicated.
//!
//! All signals are kept alike: `intake` makes rows of messages, a `table` has the newest in memory, the
//! `writer` puts them into `files` as `block`s, and `search` finds them in both.

mod aggregate;
mod attributes;
mod block;
mod bloom;
mod decode;
mod duplicates;
mod event;
mod files;
mod float;
mod id;
mod ingest;
mod names;
mod quantile;
mod query;
mod resource;
mod row_filter;
mod rows;
mod search;
mod shorten;
mod source;
mod table;
mod telemetry;
pub mod view;
mod writer;

pub use event::TimelineEvent;
pub use files::TelemetryOpenError;
pub use id::{ParseIdError, SpanId, TraceId};
pub use quantile::quantile;
pub use query::{EventQuery, LogQuery, MetricQuery, QueryError, SpanStatus, TraceQuery};
pub use source::{IngestResult, OtlpBatch, TelemetrySource};
pub use telemetry::{SignalKind, Telemetry, TelemetryOptions, TelemetryUsage};
pub use view::{
    Log, LogPage, OperationStats, ScatterPoint, Series, Span, Trace, TracePage, TraceSummary,
};
