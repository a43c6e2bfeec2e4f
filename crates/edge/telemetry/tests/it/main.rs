//! Tests the telemetry store through its public API, on real files.

mod aggregates;
mod fixtures;
mod limits;
mod paging;
mod queries;
mod recovery;
mod round_trip;
