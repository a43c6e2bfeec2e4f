//! Encoding of appends and records.

use alloc::vec::Vec;

use synod_base::{
    Bytes, Decode, DecodeError, Encode, KeyspaceId, Position, Reader, Revision, Time,
};

use crate::codec_util::decode_list;
use crate::{
    Append, AppendCondition, NameHash, RecordCriterion, RecordQuery, StoredRecord,
    StoredRecordHeader, StreamRecord,
};

// Minimum encoded sizes of list items.
const BYTES_LEN_MIN: usize = 4;
const CRITERION_LEN_MIN: usize = 8;
const RECORD_LEN_MIN: usize = 13;

impl Encode for Append {
    fn encode(&self, out: &mut Vec<u8>) {
        self.keyspace.encode(out);
        self.stream.encode(out);
        self.expect.encode(out);
        self.records.encode(out);
    }
}

impl Decode for Append {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            keyspace: KeyspaceId::decode(input)?,
            stream: Bytes::decode(input)?,
            expect: AppendCondition::decode(input)?,
            records: decode_list(input, RECORD_LEN_MIN, StreamRecord::decode)?,
        })
    }
}

impl Encode for AppendCondition {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Any => out.push(0),
            Self::Revision(revision) => {
                out.push(1);
                revision.encode(out);
            }
            Self::Unmatched { query, after } => {
                out.push(2);
                query.any.encode(out);
                after.encode(out);
            }
            Self::New => out.push(3),
        }
    }
}

impl Decode for AppendCondition {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let start = input.clone();
        Ok(match u8::decode(input)? {
            0 => Self::Any,
            1 => Self::Revision(Revision::decode(input)?),
            2 => {
                let any = decode_list(input, CRITERION_LEN_MIN, RecordCriterion::decode)?;
                Self::Unmatched { query: RecordQuery { any }, after: Position::decode(input)? }
            }
            3 => Self::New,
            _ => return Err(start.error("an expectation's tag (0 to 3)")),
        })
    }
}

impl Encode for RecordCriterion {
    fn encode(&self, out: &mut Vec<u8>) {
        self.kinds.encode(out);
        self.tags.encode(out);
    }
}

impl Decode for RecordCriterion {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { kinds: decode_names(input)?, tags: decode_names(input)? })
    }
}

impl Encode for StreamRecord {
    fn encode(&self, out: &mut Vec<u8>) {
        self.kind.encode(out);
        self.tags.encode(out);
        self.dedup_key.encode(out);
        self.body.encode(out);
    }
}

impl Decode for StreamRecord {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            kind: Bytes::decode(input)?,
            tags: decode_names(input)?,
            dedup_key: Option::decode(input)?,
            body: Bytes::decode(input)?,
        })
    }
}

/// The on-disk encoding. It omits the keyspace, because each keyspace has its own files.
impl StoredRecord {
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.position.encode(out);
        self.time.encode(out);
        self.revision.encode(out);
        self.prev_position.encode(out);
        self.stream.encode(out);
        self.record.encode(out);
    }

    /// Decodes a record of `keyspace`.
    ///
    /// # Errors
    /// Fails if `bytes` is not exactly one record.
    pub fn decode(keyspace: KeyspaceId, bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut input = Reader::new(bytes);
        let stored = Self {
            keyspace,
            position: Position::decode(&mut input)?,
            time: Time::decode(&mut input)?,
            revision: Revision::decode(&mut input)?,
            prev_position: Position::decode(&mut input)?,
            stream: Bytes::decode(&mut input)?,
            record: StreamRecord::decode(&mut input)?,
        };
        if input.remaining() > 0 { Err(input.error("the end of the record")) } else { Ok(stored) }
    }
}

impl StoredRecordHeader {
    /// Decodes only the header of an encoded record.
    ///
    /// # Errors
    /// Fails if `bytes` does not start with a valid header.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut input = Reader::new(bytes);
        Ok(Self {
            position: Position::decode(&mut input)?,
            time: Time::decode(&mut input)?,
            revision: Revision::decode(&mut input)?,
            prev_position: Position::decode(&mut input)?,
            stream: NameHash::new(&Bytes::decode(&mut input)?),
        })
    }
}

fn decode_names(input: &mut Reader<'_>) -> Result<Vec<Bytes>, DecodeError> {
    decode_list(input, BYTES_LEN_MIN, Bytes::decode)
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::codec::assert_golden;

    #[test]
    fn stored_record_encoding_is_stable() {
        let stored = StoredRecord {
            keyspace: KeyspaceId::new(9),
            stream: "s".into(),
            revision: Revision::new(3),
            position: Position::new(1),
            prev_position: Position::new(4),
            time: Time::from_nanos(2),
            record: StreamRecord { kind: "k".into(), ..StreamRecord::default() },
        };
        let mut bytes = Vec::new();
        stored.encode(&mut bytes);
        let numbers = [1_u64, 2, 3, 4].map(u64::to_le_bytes).concat();
        let rest = b"\x01\0\0\0s\x01\0\0\0k\0\0\0\0\0\0\0\0\0";
        assert_eq!(bytes, [&numbers[..], rest].concat());
        assert_eq!(stored.weight(), bytes.len() as u64);
        assert_eq!(StoredRecord::decode(stored.keyspace, &bytes), Ok(stored.clone()));
        assert_eq!(StoredRecordHeader::decode(&bytes), Ok(stored.header()));
        bytes.push(0);
        assert!(StoredRecord::decode(stored.keyspace, &bytes).is_err());
    }

    #[test]
    fn append_encoding_is_stable() {
        let record = StreamRecord {
            kind: "k".into(),
            tags: vec!["t".into()],
            dedup_key: Some("o".into()),
            body: "b".into(),
        };
        let plain = StreamRecord { kind: "k".into(), ..StreamRecord::default() };
        let mut append = Append::new(KeyspaceId::new(1), "s", vec![record, plain]);
        let records = "02000000 01000000 6b 01000000 01000000 74 01 01000000 6f 01000000 62 \
                       01000000 6b 00000000 00 00000000";
        let check = |append: &Append, expect: &str| {
            assert_golden(append, &alloc::format!("01000000 01000000 73 {expect} {records}"));
        };
        check(&append, "00");
        append.expect = AppendCondition::Revision(Revision::new(5));
        check(&append, "01 0500000000000000");
        let criterion = RecordCriterion { kinds: vec!["k".into()], tags: vec!["t".into()] };
        let query = RecordQuery { any: vec![criterion] };
        append.expect = AppendCondition::Unmatched { query, after: Position::new(6) };
        let expect = "02 01000000 01000000 01000000 6b 01000000 01000000 74 0600000000000000";
        check(&append, expect);
        append.expect = AppendCondition::New;
        check(&append, "03");
    }
}
