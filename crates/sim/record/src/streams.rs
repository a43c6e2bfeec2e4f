//! Streams: what clients append to them, and what readers see of a record.

use synod_base::{Bytes, Position, Revision};
use synod_keyspace::{RecordCriterion, RecordQuery, StoredRecord, StreamRecord};

use crate::{ClientId, Key, Serial, decode_serial, encode_value, key_name, parse_key};

/// Bodies are longer by this much, so often: records are to end anywhere in their files.
const PADDING_BYTES: usize = 40;
const PADDING_STEPS: u64 = 7;

/// Records are of so many kinds.
const KIND_COUNT: u64 = 3;

/// What somebody saw of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObservedRecord {
    /// Its place in the keyspace.
    pub position: Position,
    pub stream: Key,
    /// Its place in the stream.
    pub revision: Revision,
    /// The stream's record before it; zero for none.
    pub previous: Position,
    /// Which append it comes from; [`Serial::MAX`] when it is none that a client wrote.
    pub serial: Serial,
    /// The how manieth of that append, from zero.
    pub nth: u32,
}

impl ObservedRecord {
    /// What a stored record says.
    #[must_use]
    pub fn from_appended(appended: &StoredRecord) -> Self {
        let StoredRecord { stream, revision, position, prev_position: before, record, .. } =
            appended;
        let stream = parse_key(stream).unwrap_or(Key::MAX);
        let (serial, nth) = decode_origin(stream, record).unwrap_or((Serial::MAX, 0));
        let (position, before) = (*position, *before);
        Self { position, stream, revision: *revision, previous: before, serial, nth }
    }

    /// Which kind its record is of.
    #[must_use]
    pub fn kind(&self) -> u64 {
        self.serial % KIND_COUNT
    }
}

/// The `nth` record of an append. One that is once in the keyspace has a name.
#[must_use]
pub fn build_record(
    stream: Key,
    (serial, nth): (Serial, u32),
    client: ClientId,
    is_once: bool,
) -> StreamRecord {
    let mut body = encode_value(serial, client).to_vec();
    body.extend(nth.to_le_bytes());
    body.resize(
        body.len() + PADDING_BYTES * usize::try_from(serial % PADDING_STEPS).unwrap_or(0),
        0,
    );
    let name = format!("{serial}/{nth}");
    StreamRecord {
        kind: kind_name(serial % KIND_COUNT),
        tags: vec![key_name(stream).as_str().into()],
        dedup_key: is_once.then(|| name.as_str().into()),
        body: body.into(),
    }
}

/// Describes the records of a stream that are of the same kind as those of an append.
#[must_use]
pub fn same_kind_query(stream: Key, serial: Serial) -> RecordQuery {
    let (kinds, tags) =
        (vec![kind_name(serial % KIND_COUNT)], vec![key_name(stream).as_str().into()]);
    RecordQuery { any: vec![RecordCriterion { kinds, tags }] }
}

fn kind_name(kind: u64) -> Bytes {
    format!("kind{kind}").as_str().into()
}

/// The append and the place in it that a record comes from, if that one was written just so.
fn decode_origin(stream: Key, record: &StreamRecord) -> Option<(Serial, u32)> {
    let (value, rest) = record.body.split_first_chunk::<12>()?;
    let serial = decode_serial(value)?;
    let (client, nth) = (value.last_chunk::<4>()?, rest.first_chunk::<4>()?);
    let (client, nth) = (ClientId::from_le_bytes(*client), u32::from_le_bytes(*nth));
    let expected = build_record(stream, (serial, nth), client, record.dedup_key.is_some());
    (expected == *record).then_some((serial, nth))
}

#[cfg(test)]
mod tests {
    use synod_base::{KeyspaceId, Time};

    use super::*;

    #[test]
    fn altered_record_has_no_serial() {
        let record = build_record(3, (5, 1), 2, true);
        let mut appended = StoredRecord {
            keyspace: KeyspaceId::new(1),
            stream: "k3".into(),
            revision: Revision::new(2),
            position: Position::new(9),
            prev_position: Position::new(4),
            time: Time::ZERO,
            record,
        };
        let seen = ObservedRecord::from_appended(&appended);
        assert_eq!((seen.stream, seen.serial, seen.nth), (3, 5, 1));
        appended.record.tags.clear();
        assert_eq!(ObservedRecord::from_appended(&appended).serial, Serial::MAX);
    }
}
