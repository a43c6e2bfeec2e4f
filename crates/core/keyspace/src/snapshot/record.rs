//! The records that snapshot chunks are made of.

use alloc::string::String;
use alloc::vec::Vec;

use synod_base::{
    Bytes, ClientId, Decode, DecodeError, Digest, Encode, KeyspaceId, LeaseId, LogIndex, Position,
    Reader, Revision, Time,
};

use crate::lease::AttachmentKey;
use crate::name_hash::NameHash;
use crate::session::CachedReply;
use crate::snapshot::{GroupHeader, KeyspaceMeta};
use crate::streams::{PositionGap, RecordSummary, RetentionState, StreamHead};
use crate::{HistoryBudget, HoldLimits, KeyValue, KeyspacesConfig, Lease, OnExpiry};

#[derive(Clone, Copy, Debug)]
pub(super) enum SnapshotRecord<'a> {
    Attachment(&'a AttachmentKey, OnExpiry),
    Counter(&'a (KeyspaceId, Bytes), u64),
    /// The next older gap in the keyspace's positions. Needs feature level 5.
    EarlierGap(PositionGap),
    End(Digest),
    Header(&'a GroupHeader),
    /// The keyspace's own history budget, if any.
    HistoryBudget(&'a HistoryBudget),
    /// Starts the versions of a key. Release 0.1.0 repeats it when they continue in a new chunk.
    Key(&'a Bytes),
    /// The keyspace's retention state, unless it is the default.
    Retention(&'a RetentionState),
    /// Starts a keyspace.
    Keyspace(&'a KeyspaceMeta),
    Lease(&'a Lease),
    /// The summary of the next recent stream record.
    Summary(&'a RecordSummary),
    /// The key of the next event of the revision.
    EventKey(&'a Bytes),
    /// A completed request of the current session.
    Reply(&'a CachedReply),
    /// The next revision; with more than one event, its keys follow.
    Revision {
        index: LogIndex,
        time: Time,
        count: usize,
    },
    Session(ClientId, Time),
    /// A stream of the keyspace.
    Stream(NameHash, StreamHead),
    /// Starts the keyspace's streams. Holds the position before the first summary.
    Streams(Position),
    /// A version of the key, oldest first.
    Version(&'a KeyValue),
}

/// The owned, decoded form of a [`SnapshotRecord`].
#[derive(Debug)]
pub(super) enum DecodedRecord {
    Attachment(AttachmentKey, OnExpiry),
    Counter((KeyspaceId, Bytes), u64),
    EarlierGap(PositionGap),
    End(Digest),
    Header(GroupHeader),
    HistoryBudget(HistoryBudget),
    Retention(RetentionState),
    Key(Bytes),
    Keyspace(KeyspaceMeta),
    Lease(Lease),
    Summary(RecordSummary),
    EventKey(Bytes),
    Reply(CachedReply),
    Revision { index: LogIndex, time: Time, count: usize },
    Session(ClientId, Time),
    Stream(NameHash, StreamHead),
    Streams(Position),
    Tombstone { mod_revision: Revision },
    Version(VersionFields),
}

/// A version without its key.
#[derive(Debug)]
pub(super) struct VersionFields {
    pub(super) create_revision: Revision,
    pub(super) mod_revision: Revision,
    pub(super) version: u64,
    pub(super) lease: Option<LeaseId>,
    pub(super) value: Bytes,
}

impl SnapshotRecord<'_> {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Header(header) => {
                out.push(0);
                header.applied.encode(out);
                header.clock.encode(out);
                header.lease_generation.encode(out);
                header.config.encode_replicated(out);
            }
            Self::Lease(lease) => {
                out.push(1);
                lease.encode(out);
            }
            Self::Keyspace(meta) => {
                out.push(2);
                meta.id.encode(out);
                meta.name.encode(out);
                meta.quota_bytes.encode(out);
                meta.revision.encode(out);
                meta.compaction.encode(out);
            }
            Self::Revision { index, time, count } => {
                out.push(3);
                index.encode(out);
                time.encode(out);
                u32::try_from(*count).expect("a revision has less than 4 Gi events").encode(out);
            }
            Self::EventKey(key) => {
                out.push(4);
                key.encode(out);
            }
            Self::Key(key) => {
                out.push(5);
                key.encode(out);
            }
            Self::Version(kv) if kv.is_tombstone() => {
                out.push(6);
                kv.mod_revision.encode(out);
            }
            Self::Version(kv) => {
                out.push(7);
                kv.create_revision.encode(out);
                kv.mod_revision.encode(out);
                kv.version.encode(out);
                kv.lease.encode(out);
                kv.value.encode(out);
            }
            Self::Attachment((lease, keyspace, key), on_expiry) => {
                out.push(8);
                lease.encode(out);
                keyspace.encode(out);
                key.encode(out);
                on_expiry.encode(out);
            }
            Self::Counter(counter, next) => {
                out.push(9);
                counter.encode(out);
                next.encode(out);
            }
            Self::End(digest) => {
                out.push(10);
                digest.encode(out);
            }
            Self::Session(client, last_used) => {
                out.push(11);
                client.encode(out);
                last_used.encode(out);
            }
            Self::Reply(reply) => {
                out.push(12);
                reply.sequence.encode(out);
                reply.index.encode(out);
                reply.response.encode(out);
            }
            Self::HistoryBudget(budget) => {
                out.push(13);
                budget.encode(out);
            }
            Self::Streams(before) => {
                out.push(14);
                before.encode(out);
            }
            Self::Summary(summary) => {
                out.push(15);
                summary.encode(out);
            }
            Self::Stream(name, head) => {
                out.push(16);
                name.encode(out);
                head.encode(out);
            }
            Self::Retention(retention_state) => {
                out.push(17);
                retention_state.encode(out);
            }
            Self::EarlierGap(gap) => {
                out.push(18);
                gap.encode(out);
            }
        }
    }
}

impl DecodedRecord {
    pub(super) fn decode(
        input: &mut Reader<'_>,
        hold_limits: HoldLimits,
    ) -> Result<Self, DecodeError> {
        let attachment = input.clone();
        Ok(match u8::decode(input)? {
            0 => Self::Header(GroupHeader {
                applied: LogIndex::decode(input)?,
                clock: Time::decode(input)?,
                lease_generation: u64::decode(input)?,
                config: KeyspacesConfig::decode_replicated(input, hold_limits)?,
            }),
            1 => Self::Lease(Lease::decode(input)?),
            2 => Self::Keyspace(KeyspaceMeta {
                id: KeyspaceId::decode(input)?,
                name: String::decode(input)?,
                quota_bytes: u64::decode(input)?,
                history_budget: None,
                revision: Revision::decode(input)?,
                compaction: Revision::decode(input)?,
                recent_span: (Position::ZERO, Position::ZERO),
                retention_state: RetentionState::default(),
                earlier_gaps: Vec::new(),
            }),
            3 => Self::Revision {
                index: LogIndex::decode(input)?,
                time: Time::decode(input)?,
                count: u32::decode(input)? as usize,
            },
            4 => Self::EventKey(Bytes::decode(input)?),
            5 => Self::Key(Bytes::decode(input)?),
            6 => Self::Tombstone { mod_revision: Revision::decode(input)? },
            7 => Self::Version(VersionFields {
                create_revision: Revision::decode(input)?,
                mod_revision: Revision::decode(input)?,
                version: u64::decode(input)?,
                lease: Option::decode(input)?,
                value: Bytes::decode(input)?,
            }),
            8 => {
                let attachment = Decode::decode(input)?;
                let (lease, (keyspace, key)): (LeaseId, (KeyspaceId, Bytes)) = attachment;
                Self::Attachment((lease, keyspace, key), OnExpiry::decode(input)?)
            }
            9 => Self::Counter(Decode::decode(input)?, u64::decode(input)?),
            10 => Self::End(Digest::decode(input)?),
            11 => Self::Session(ClientId::decode(input)?, Time::decode(input)?),
            12 => Self::Reply(CachedReply {
                sequence: u64::decode(input)?,
                index: LogIndex::decode(input)?,
                response: Option::decode(input)?,
            }),
            13 => Self::HistoryBudget(HistoryBudget::decode(input)?),
            14 => Self::Streams(Position::decode(input)?),
            15 => Self::Summary(RecordSummary::decode(input)?),
            16 => Self::Stream(NameHash::decode(input)?, StreamHead::decode(input)?),
            17 => Self::Retention(RetentionState::decode(input)?),
            18 => Self::EarlierGap(PositionGap::decode(input)?),
            _ => return Err(attachment.error("a snapshot record's tag (0 to 18)")),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_bytes(record: SnapshotRecord<'_>, hex: &str) -> DecodedRecord {
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        let actual: String = bytes.iter().map(|byte| alloc::format!("{byte:02x}")).collect();
        assert_eq!(actual, hex.split_whitespace().collect::<String>(), "encoding of {record:?}");
        let mut input = Reader::new(&bytes);
        let actual = DecodedRecord::decode(&mut input, HoldLimits::default())
            .expect("canonical bytes decode");
        assert_eq!(input.remaining(), 0);
        actual
    }

    #[test]
    fn header_encoding_is_stable() {
        let header = GroupHeader {
            applied: LogIndex::new(9),
            clock: Time::from_nanos(8),
            lease_generation: 7,
            config: KeyspacesConfig::default(),
        };
        let hex = "00 0900000000000000 0800000000000000 0700000000000000 \
                   01000000 9000000000000000 0010000000000000 \
                   0000000200000000 100e000000000000 00000000 1027000000000000 \
                   100e000000000000 00000000 1027000000000000 0000000400000000";
        let actual = assert_bytes(SnapshotRecord::Header(&header), hex);
        assert!(
            matches!(actual, DecodedRecord::Header(actual) if actual == header),
            "not {header:?}"
        );
    }

    #[test]
    fn session_and_reply_encodings_are_stable() {
        let (client, last_used) = (ClientId::new(5), Time::from_nanos(6));
        let hex = "0b 0500000000000000 0600000000000000";
        let actual = assert_bytes(SnapshotRecord::Session(client, last_used), hex);
        assert!(matches!(actual, DecodedRecord::Session(c, u) if (c, u) == (client, last_used)));
        let replies = [
            (Some(Bytes::from(&[0, 0])), "0c 0300000000000000 0400000000000000 01 02000000 0000"),
            (None, "0c 0300000000000000 0400000000000000 00"),
        ];
        for (response, hex) in replies {
            let reply = CachedReply { sequence: 3, index: LogIndex::new(4), response };
            let actual = assert_bytes(SnapshotRecord::Reply(&reply), hex);
            assert!(
                matches!(actual, DecodedRecord::Reply(actual) if actual == reply),
                "not {reply:?}"
            );
        }
    }
}
