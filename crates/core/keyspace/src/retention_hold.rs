//! Retention holds: keys that keep stream records from being dropped, even beyond the keyspace's
//! [`RecordRetention`](crate::RecordRetention).
//!
//! Only the leader reads them, when it proposes to drop records. They do not affect how entries
//! apply.

use synod_base::{KeyspaceId, Position};

use crate::{KeyRange, Keyspaces, RangeRequest};

/// The prefix of the keys. Each value is a position in decimal digits, and all records after it are kept.
pub const RETENTION_HOLDS: &str = "retention-holds/";

impl Keyspaces {
    /// Returns the last position that the keyspace's holds allow to be dropped, or `None` without holds.
    #[must_use]
    pub fn retention_hold(&self, keyspace: KeyspaceId) -> Option<Position> {
        let holds = self.range(&RangeRequest::new(keyspace, KeyRange::prefix(RETENTION_HOLDS)));
        let parse = |value: &[u8]| core::str::from_utf8(value).ok()?.parse::<u64>().ok();
        holds.ok()?.kvs.iter().filter_map(|kv| parse(&kv.value)).min().map(Position::new)
    }
}
