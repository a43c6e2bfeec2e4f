//! Which of a keyspace's records are kept, and how many bytes they may have.
//!
//! Records go in whole files, and only the members see those. So the leader says in an entry from where on records
//! are kept, and how many bytes went with the others: that is all that the state knows of it.

use alloc::vec::Vec;
use core::time::Duration;

use synod_base::{Decode, DecodeError, Encode, KeyspaceId, Position, Reader, Revision};

use super::{NameHash, StreamTable, head_digest_item};
use crate::Error;
use crate::append::RECORD_OVERHEAD;
use crate::codec_util::{decode_duration, encode_duration};

/// How many streams a keyspace remembers, though the records of some are gone: about 50 bytes each.
pub(crate) const STREAMS_MAX: usize = 1 << 22;

/// Streams that each entry looks at whether their records are gone, when there are too many.
const SWEEP_STEP: usize = 4;

/// How many records a keyspace keeps. Of several bounds the one counts that is reached first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordRetention {
    /// Records may go that are older; `None` to keep them however old.
    pub age: Option<Duration>,
    /// The newest records with so many bytes stay; zero to keep all.
    pub bytes: u64,
    /// So many of the newest records stay; zero to keep all.
    pub records: u64,
}

impl RecordRetention {
    /// Whether any may go.
    #[must_use]
    pub fn is_bounded(&self) -> bool {
        *self != Self::default()
    }
}

/// What a keyspace knows of the records that it keeps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RetentionState {
    /// Bytes that they may have; zero for no limit.
    pub(crate) quota_bytes: u64,
    pub(crate) retention: RecordRetention,
    /// Those before it are gone; zero when none is.
    pub(crate) oldest: Position,
    /// Bytes that they have.
    pub(crate) bytes: u64,
    /// The next stream to look at, and up to where records were gone when that began. The first one when none is left
    /// that ends before.
    sweep_cursor: (NameHash, Position),
    /// The highest revision of all streams that were forgotten.
    pub(super) evicted_revision: Revision,
    /// Where positions were left out last.
    pub(super) gap: PositionGap,
}

/// Positions that no record has: a cluster that began with a backup goes on behind all that the old one may have given.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PositionGap {
    /// The last position before it.
    last: Position,
    len: u64,
}

impl PositionGap {
    /// The last position of the gap.
    fn end(self) -> Position {
        Position::new(self.last.get().saturating_add(self.len))
    }

    /// The newest records are remembered as if they had come right before those behind the gap. Answers where such a
    /// one is.
    pub(super) fn unshift(self, shifted: Position) -> Position {
        match shifted <= self.end() {
            true => Position::new(shifted.get().saturating_sub(self.len)),
            false => shifted,
        }
    }
}

impl RetentionState {
    /// Up to where the last gap in the positions goes; zero when there is none.
    pub(crate) fn gap_end(&self) -> u64 {
        self.gap.end().get()
    }

    /// Refuses records of so many bytes when there is no room for them.
    pub(super) fn check_quota(&self, keyspace: KeyspaceId, bytes: u64) -> Result<(), Error> {
        let (used, quota) = (self.bytes, self.quota_bytes);
        if quota > 0 && bytes > 0 && used + bytes > quota {
            return Err(Error::RecordsFull { keyspace, used, quota });
        }
        Ok(())
    }
}

impl StreamTable {
    /// Lets the records before `below` go, which have so many bytes. Whoever said so saw that they began with
    /// `from`: if they don't any more, somebody else has said it. Answers whether they go.
    pub(crate) fn drop_before(&mut self, from: Position, below: Position, bytes: u64) -> bool {
        let retained = &mut self.retained;
        let is_valid = retained.oldest == from && from < below && below <= self.recent.last();
        if is_valid {
            retained.oldest = below;
            retained.bytes = retained.bytes.saturating_sub(bytes);
        }
        is_valid
    }

    /// Returns the gaps, newest first.
    pub(super) fn gaps(&self) -> impl Iterator<Item = PositionGap> {
        core::iter::once(self.retained.gap).chain(self.earlier_gaps.iter().copied())
    }

    /// Skips `by` positions. Below feature level 5 the state has one gap, so the records before the previous gap are no
    /// longer recognized as duplicates.
    pub(crate) fn skip_positions(&mut self, keyspace: KeyspaceId, by: u64, feature_level: u32) {
        let last = self.recent.last();
        if feature_level >= 5 {
            let mut oldest = self.recent.oldest();
            let needed = self.gaps().take_while(|gap| {
                let is_needed = oldest <= gap.end();
                oldest = gap.unshift(oldest);
                is_needed
            });
            self.earlier_gaps = needed.collect();
            self.recent = self.recent.shifted(Position::ZERO, by);
        } else {
            self.recent = self.recent.shifted(self.retained.gap.end(), by);
        }
        self.retained.gap = PositionGap { last, len: by };
        self.digest = self.recomputed_digest(keyspace);
    }

    /// Forgets some of the streams whose records are gone, while there are more streams than `max`. So that none has a
    /// revision twice, whichever comes after that begins behind all that were forgotten.
    pub(crate) fn sweep(&mut self, keyspace: KeyspaceId, max: usize) {
        let RetentionState { oldest, sweep_cursor: (from, below), quota_bytes, .. } = self.retained;
        // Where no record fits, nobody will need a revision again.
        let max = if (1..RECORD_OVERHEAD as u64).contains(&quota_bytes) { 0 } else { max };
        let in_progress = from > NameHash(0);
        if self.heads.len() <= max || !in_progress && below >= oldest {
            return;
        }
        let below = if in_progress { below } else { oldest };
        let heads = self.heads.iter_from(&from).take(SWEEP_STEP + 1);
        let heads: Vec<_> = heads.map(|(stream, head)| (*stream, *head)).collect();
        for (stream, head) in heads.iter().take(SWEEP_STEP) {
            if head.position < below {
                self.heads.remove(stream);
                self.retained.evicted_revision = self.retained.evicted_revision.max(head.revision);
                self.digest.remove(&head_digest_item(keyspace, *stream, *head));
            }
        }
        let next = heads.get(SWEEP_STEP).map(|(next, _)| *next).unwrap_or_default();
        self.retained.sweep_cursor = (next, below);
    }
}

impl Encode for RecordRetention {
    fn encode(&self, out: &mut Vec<u8>) {
        let Self { age, bytes, records } = self;
        age.is_some().encode(out);
        age.iter().for_each(|age| encode_duration(*age, out));
        bytes.encode(out);
        records.encode(out);
    }
}

impl Decode for RecordRetention {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let age = if bool::decode(input)? { Some(decode_duration(input)?) } else { None };
        Ok(Self { age, bytes: u64::decode(input)?, records: u64::decode(input)? })
    }
}

impl Encode for PositionGap {
    fn encode(&self, out: &mut Vec<u8>) {
        self.last.encode(out);
        self.len.encode(out);
    }
}

impl Decode for PositionGap {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { last: Position::decode(input)?, len: u64::decode(input)? })
    }
}

impl Encode for RetentionState {
    fn encode(&self, out: &mut Vec<u8>) {
        self.quota_bytes.encode(out);
        self.retention.encode(out);
        self.oldest.encode(out);
        self.bytes.encode(out);
        self.sweep_cursor.encode(out);
        self.evicted_revision.encode(out);
        self.gap.encode(out);
    }
}

impl Decode for RetentionState {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            quota_bytes: u64::decode(input)?,
            retention: RecordRetention::decode(input)?,
            oldest: Position::decode(input)?,
            bytes: u64::decode(input)?,
            sweep_cursor: Decode::decode(input)?,
            evicted_revision: Revision::decode(input)?,
            gap: PositionGap::decode(input)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;
    use alloc::vec;

    use synod_base::Time;

    use super::*;
    use crate::{Append, AppendCondition, StreamRecord};

    const KEYSPACE: KeyspaceId = KeyspaceId::new(1);

    /// Appends a record when the stream has the expected revision; returns the one that it has then.
    fn append(
        streams: &mut StreamTable,
        stream: &str,
        expected: Option<u64>,
    ) -> Result<u64, Error> {
        let expect = expected.map_or(AppendCondition::Any, |revision| {
            AppendCondition::Revision(Revision::new(revision))
        });
        let append =
            Append { expect, ..Append::new(KEYSPACE, stream, vec![StreamRecord::default()]) };
        streams.check(&append, &mut 0)?;
        streams.append(&append, Time::ZERO, &mut Vec::new());
        Ok(streams.head(NameHash::new(stream.as_bytes())).revision.get())
    }

    #[test]
    fn evicted_stream_never_reuses_revision() {
        let mut streams = StreamTable::default();
        for nth in 0..40 {
            append(&mut streams, &(nth % 20).to_string(), None).expect("nothing is expected");
        }
        append(&mut streams, "kept", None).expect("nothing is expected");
        streams.drop_before(Position::ZERO, Position::new(41), 0);
        let heads = |streams: &mut StreamTable, max| {
            (0..50).for_each(|_| streams.sweep(KEYSPACE, max));
            assert_eq!(streams.digest(), streams.recomputed_digest(KEYSPACE));
            streams.heads.iter().count()
        };
        assert_eq!(heads(&mut streams, 21), 21, "there is room for all");
        let expected =
            Err(Error::StreamRevision { expected: Revision::ZERO, found: Revision::new(2) });
        assert_eq!(append(&mut streams, "7", Some(0)), expected);
        assert_eq!(append(&mut streams, "7", Some(2)), Ok(3));
        assert_eq!(heads(&mut streams, 1), 2, "only those with records are left");
        assert_eq!(append(&mut streams, "8", None), Ok(3), "it goes on behind the forgotten ones");
        assert_eq!(append(&mut streams, "new", Some(0)), Ok(3));
        assert_eq!(append(&mut streams, "kept", Some(1)), Ok(2));
    }
}
