//! Appending records to streams.

use alloc::vec::Vec;

use synod_base::{Bytes, KeyspaceId, Position, Revision, Time};

use crate::NameHash;

/// Bytes of a stored record beside its names and its body.
pub(crate) const RECORD_OVERHEAD: usize = 4 * 8 + 4 * 4 + 1;

/// Appends records to a stream. Like any operation it is refused with its whole transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Append {
    pub keyspace: KeyspaceId,
    /// The stream's name. Its first record makes it.
    pub stream: Bytes,
    /// What must hold, of the state before the transaction. Only [`AppendCondition::New`] is looked at when every record is
    /// there already.
    pub expect: AppendCondition,
    /// What to append, in this order; nothing to expect something only.
    pub records: Vec<StreamRecord>,
}

impl Append {
    /// Appends `records` whatever the stream has.
    pub fn new(keyspace: KeyspaceId, stream: impl Into<Bytes>, records: Vec<StreamRecord>) -> Self {
        Self { keyspace, stream: stream.into(), expect: AppendCondition::Any, records }
    }
}

/// What an append needs to hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AppendCondition {
    /// Nothing.
    Any,
    /// None of the records is there already, as far as that is remembered. So a request that is sent again is refused
    /// as a whole, with all else that it does.
    New,
    /// The stream's last record has this revision. Zero is for a stream that never had one, as far as is remembered.
    Revision(Revision),
    /// No record of the keyspace that the query describes came after the position: that is how far the
    /// caller had looked when it decided.
    Unmatched {
        /// Which records would change the decision.
        query: RecordQuery,
        /// Where the caller stopped reading.
        after: Position,
    },
}

/// Describes records: those that one of its criteria fits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordQuery {
    pub any: Vec<RecordCriterion>,
}

/// Fits records of one of the kinds that have all the tags.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordCriterion {
    /// The kinds; every kind when there is none.
    pub kinds: Vec<Bytes>,
    pub tags: Vec<Bytes>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamRecord {
    /// What kind of thing, as `order.placed`.
    pub kind: Bytes,
    /// What it concerns, as `order:7`.
    pub tags: Vec<Bytes>,
    /// What makes it one of a kind. A second record with the same is acknowledged and not stored, as long as the first
    /// is among the newest million.
    pub dedup_key: Option<Bytes>,
    /// The rest. The store never looks into it.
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

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordSelector {
    /// All of the keyspace after a position, in their order.
    After(Position),
    /// The one at a position, the one before it in its stream, and so on.
    BackwardFrom(Position),
    /// The last one of a stream, and back from there.
    Last(Bytes),
    /// Those of a stream after a revision, in their order.
    Stream {
        stream: Bytes,
        /// How many of its records to leave out.
        after: Revision,
    },
}

/// Where a stored record belongs, without what it says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredRecordHeader {
    pub stream: NameHash,
    /// Its place in the stream, from 1.
    pub revision: Revision,
    /// Its place in the keyspace.
    pub position: Position,
    /// That of the stream's record before it; zero for none.
    pub prev_position: Position,
    /// The agreed time.
    pub time: Time,
}

impl StoredRecord {
    /// Bytes that it has in its file.
    #[must_use]
    pub fn weight(&self) -> u64 {
        self.record.weight(&self.stream)
    }

    /// Where it belongs.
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

/// A record that an entry stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredRecord {
    pub keyspace: KeyspaceId,
    pub stream: Bytes,
    /// Its place in the stream, from 1.
    pub revision: Revision,
    /// Its place in the keyspace.
    pub position: Position,
    /// That of the stream's record before it; zero for none.
    pub prev_position: Position,
    /// The agreed time.
    pub time: Time,
    pub record: StreamRecord,
}
