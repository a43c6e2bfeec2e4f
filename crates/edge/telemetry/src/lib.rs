//! What happened on a node: spans, logs and metrics that services send, and events of the node itself.
//!
//! Messages come as OTLP has them ([`Batch`]) and are given back as plain values with times in
//! microseconds ([`view`]). They are kept in files of the data directory, bounded by size and age, and
//! nothing of them is ever replicated.
//!
//! All signals are kept alike: `intake` makes rows of messages, a `table` has the newest in memory, the
//! `writer` puts them into `files` as `block`s, and `search` finds them in both.

mod answer;
mod attributes;
mod block;
mod doubles;
mod event;
mod files;
mod filter;
mod float;
mod id;
mod intake;
mod names;
mod quantile;
mod query;
mod resource;
mod rows;
mod search;
mod shorten;
mod source;
mod survey;
mod table;
mod telemetry;
pub mod view;
mod want;
mod writer;

pub use event::Event;
pub use files::OpenError;
pub use id::{NoId, SpanId, TraceId};
pub use quantile::quantile;
pub use query::{EventQuery, LogQuery, MetricQuery, QueryError, Status, TraceQuery};
pub use source::{Batch, Source, Taken};
pub use telemetry::{Options, Share, Telemetry, Usage};
pub use view::{Log, LogPage, Operation, Series, Sighting, Span, Trace, TracePage, TraceSummary};
