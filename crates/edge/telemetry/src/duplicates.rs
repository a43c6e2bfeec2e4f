//! Finds spans that were stored twice because their sender retried.
//!
//! Span ids are stored only in the messages, so messages are read only for rows with equal trace
//! id, start time and duration.

use std::collections::HashSet;

use prost::Message;

use crate::QueryError;
use crate::rows::Columns;
use crate::search::{self, SearchHit};
use crate::table::RowSource;

/// Maximum number of rows compared per query.
const ROWS_MAX: usize = 100_000;

#[derive(Default)]
pub(crate) struct DuplicateFinder {
    /// Candidate rows with their durations.
    rows: Vec<(SearchHit, u64)>,
}

/// Identifies a span within its trace. The kind is included because client and server may share a
/// span id, as in Zipkin.
#[derive(Clone, PartialEq, Message)]
struct SpanIdentity {
    #[prost(bytes = "vec", tag = "2")]
    span_id: Vec<u8>,
    #[prost(int32, tag = "6")]
    kind: i32,
}

impl DuplicateFinder {
    pub(crate) fn add(&mut self, columns: &Columns, hit: &SearchHit) {
        if self.rows.len() < ROWS_MAX {
            self.rows.push((*hit, columns.duration_us[hit.row]));
        }
    }

    /// Calls `each` for every copy of a span except the first.
    pub(crate) fn find(
        mut self,
        sources: &[RowSource],
        mut each: impl FnMut(&Columns, &SearchHit),
    ) -> Result<(), QueryError> {
        let sort_key = |(hit, duration_us): &(SearchHit, u64)| (hit.at_us, *duration_us, hit.trace);
        self.rows.sort_unstable_by_key(sort_key);
        let groups = self.rows.chunk_by(|a, b| sort_key(a) == sort_key(b));
        let hits: Vec<_> =
            groups.filter(|rows| rows.len() > 1).flatten().map(|row| row.0).collect();
        let mut seen = HashSet::new();
        search::read(sources, &hits, |_, columns, hit, message| {
            let Ok(SpanIdentity { span_id, kind }) = SpanIdentity::decode(message) else { return };
            if !seen.insert((hit.trace, span_id, kind)) {
                each(columns, hit);
            }
        })
    }
}
