//! Finds spans that are kept twice: a sender that had no answer sends again.
//!
//! Only messages have the ids of spans. So these are read only of rows that have the same trace, start and duration.

use std::collections::HashSet;

use prost::Message;

use crate::QueryError;
use crate::rows::Columns;
use crate::search::{self, SearchHit};
use crate::table::RowSource;

/// So many rows of one answer are compared.
const ROWS_MAX: usize = 100_000;

#[derive(Default)]
pub(crate) struct DuplicateFinder {
    /// With their durations.
    rows: Vec<(SearchHit, u64)>,
}

/// What tells a span from the others of its trace. Both sides of a call may have one id, as in Zipkin.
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

    /// Calls `each` with every row whose span another row has too, but for the first.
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
