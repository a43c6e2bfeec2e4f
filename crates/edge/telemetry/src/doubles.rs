//! Finds spans that are kept twice: a sender that had no answer sends again.
//!
//! Only messages have the ids of spans. So these are read only of rows that have the same trace, start and duration.

use std::collections::HashSet;

use prost::Message;

use crate::QueryError;
use crate::rows::Columns;
use crate::search::{self, Hit};
use crate::table::Source;

/// So many rows of one answer are compared.
const ROWS_MAX: usize = 100_000;

#[derive(Default)]
pub(crate) struct Doubles {
    /// With their durations.
    rows: Vec<(Hit, u64)>,
}

/// What tells a span from the others of its trace. Both sides of a call may have one id, as in Zipkin.
#[derive(Clone, PartialEq, Message)]
struct Identity {
    #[prost(bytes = "vec", tag = "2")]
    span_id: Vec<u8>,
    #[prost(int32, tag = "6")]
    kind: i32,
}

impl Doubles {
    pub(crate) fn add(&mut self, columns: &Columns, hit: &Hit) {
        if self.rows.len() < ROWS_MAX {
            self.rows.push((*hit, columns.duration_us[hit.row]));
        }
    }

    /// Calls `each` with every row whose span another row has too, but for the first.
    pub(crate) fn find(
        mut self,
        sources: &[Source],
        mut each: impl FnMut(&Columns, &Hit),
    ) -> Result<(), QueryError> {
        let likeness = |(hit, duration_us): &(Hit, u64)| (hit.at_us, *duration_us, hit.trace);
        self.rows.sort_unstable_by_key(likeness);
        let alike = self.rows.chunk_by(|one, other| likeness(one) == likeness(other));
        let hits: Vec<_> = alike.filter(|rows| rows.len() > 1).flatten().map(|row| row.0).collect();
        let mut seen = HashSet::new();
        search::read(sources, &hits, |_, columns, hit, message| {
            let Ok(Identity { span_id, kind }) = Identity::decode(message) else { return };
            if !seen.insert((hit.trace, span_id, kind)) {
                each(columns, hit);
            }
        })
    }
}
