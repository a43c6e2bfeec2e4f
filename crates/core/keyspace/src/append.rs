//! Appending records to streams.

use alloc::vec::Vec;

use synod_base::{Bytes, KeyspaceId, Position, Revision, Time};

use crate::NameHash;

/// Size of a stored record in bytes, excluding its names and body.
pub(crate) const RECORD_OVERHEAD: usize = 4 * 8 + 4 * 4 + 1;

/// Appends records to a stream. If the append is rejected, so is its whole transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Append {
    pub keyspace: KeyspaceId,
    /// The stream's name. The first record creates the stream.
    pub stream: Bytes,
    /// Checked against the state before the transaction. If every record is a duplicate, only
    /// [`AppendCondition::New`] is checked.
    pub expect: AppendCondition,
    /// The records to append, in order. May be empty, to check only the condition.
    pub records: Vec<StreamRecord>,
}

impl Append {
    /// Creates an unconditional append.
    pub fn new(keyspace: KeyspaceId, stream: impl Into<Bytes>, records: Vec<StreamRecord>) -> Self {
        Self { keyspace, stream: stream.into(), expect: AppendCondition::Any, records }
    }
}

/// The precondition of an [`Append`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AppendCondition {
    /// Always holds.
    Any,
    /// No record is a duplicate within the deduplication window. A retried request is therefore
    /// rejected as a whole, including its other operations.
    New,
    /// The stream's last record has this revision. Zero means that the stream is unknown.
    Revision(Revision),
    /// No record of the keyspace after position `after` matches `query`.
    Unmatched {
        /// Matches the records that would invalidate the caller's decision.
        query: RecordQuery,
        /// The last position that the caller read.
        after: Position,
    },
}

/// Matches records that meet any of its criteria.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordQuery {
    pub any: Vec<RecordCriterion>,
}

/// Matches records that have one of `kinds` and all of `tags`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordCriterion {
    /// An empty list matches every kind.
    pub kinds: Vec<Bytes>,
    pub tags: Vec<Bytes>,
}

/// An immutable entry of a stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamRecord {
    /// The record's type, such as `order.placed`.
    pub kind: Bytes,
    /// The entities that the record refers to, such as `order:7`.
    pub tags: Vec<Bytes>,
    /// A second record with the same key is acknowledged but not stored, as long as the first is
    /// among the newest million.
    pub dedup_key: Option<Bytes>,
    /// The payload, which is opaque to the store.
    pub body: Bytes,
}

impl StreamRecord {
    /// Returns the record's stored size in `stream`, in bytes.
    pub(crate) fn weight(&self, stream: &[u8]) -> u64 {
        let tags: usize = self.tags.iter().map(|tag| 4 + tag.len()).sum();
        let dedup_key = self.dedup_key.as_ref().map_or(0, |dedup_key| 4 + dedup_key.len());
        let names = stream.len() + self.kind.len() + tags + dedup_key;
        (RECORD_OVERHEAD + names + self.body.len()) as u64
    }
}

/// Selects the records to read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordSelector {
    /// All records of the keyspace after a position, oldest first.
    After(Position),
    /// The record at a position and its predecessors in the same stream, newest first.
    BackwardFrom(Position),
    /// The records of a stream, newest first.
    Last(Bytes),
    /// The records of a stream after a revision, oldest first.
    Stream {
        stream: Bytes,
        /// The number of records to skip.
        after: Revision,
    },
}

/// The metadata of a [`StoredRecord`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredRecordHeader {
    pub stream: NameHash,
    /// Sequence number within the stream, starting at 1.
    pub revision: Revision,
    /// Sequence number within the keyspace.
    pub position: Position,
    /// The position of the stream's previous record, or zero.
    pub prev_position: Position,
    /// The timestamp of the log entry.
    pub time: Time,
}

impl StoredRecord {
    /// Returns the record's size on disk, in bytes.
    #[must_use]
    pub fn weight(&self) -> u64 {
        self.record.weight(&self.stream)
    }

    #[must_use]
    pub fn header(&self) -> StoredRecordHeader {
        let Self { revision, position, prev_position, time, .. } = *self;
        StoredRecordHeader {
            stream: NameHash::new(&self.stream),
            revision,
            position,
            prev_position,
            time,
        }
    }
}

/// A record that has been appended to a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredRecord {
    pub keyspace: KeyspaceId,
    pub stream: Bytes,
    /// Sequence number within the stream, starting at 1.
    pub revision: Revision,
    /// Sequence number within the keyspace.
    pub position: Position,
    /// The position of the stream's previous record, or zero.
    pub prev_position: Position,
    /// The timestamp of the log entry.
    pub time: Time,
    pub record: StreamRecord,
}
