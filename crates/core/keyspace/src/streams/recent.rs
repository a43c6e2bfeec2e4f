//! What conditions can ask about: the kinds, tags and names of a keyspace's newest records.
//!
//! Each kind and tag is a *label*, of which a hash is kept. A record knows for each of its labels which record had
//! it before, so those with a label are a chain from the newest back. Two labels with one hash let a condition fail
//! that holds; then the caller reads on, finds nothing, and passes with its new position.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

use synod_base::{Decode, DecodeError, Encode, Position, Reader, checksum};

use super::{LinearHashMap, NameHash};
use crate::codec_util::decode_list;
use crate::snapshot_map::OrderedMap;
use crate::{Error, RecordCriterion, RecordQuery, StreamRecord};

/// How many records are the newest.
pub(crate) const RECENT_MAX: usize = 1 << 20;

/// How many records one criterion is compared with before the caller is told to read on.
const VISITS_MAX: usize = 10_000;

/// Outlines that each push lets go of, when a snapshot had held them.
const TRIM_STEP: usize = 4;

/// Bytes of a label's hash.
const HASH_LEN: usize = 8;

/// Seeds, so that a kind is never taken for a tag.
const KIND_SEED: u64 = 1;
const TAG_SEED: u64 = 2;

/// What is kept of a record.
#[derive(Clone, Debug)]
pub(crate) struct RecordSummary {
    /// Its kind and its tags, by their hashes.
    pub(crate) labels: Box<[RecordLabel]>,
    /// What makes it one of a kind.
    pub(crate) dedup_key: Option<NameHash>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordLabel {
    pub(crate) hash: u64,
    /// The newest record before that has it, too.
    prev: Position,
}

impl RecordSummary {
    pub(crate) fn from_record(record: &StreamRecord, dedup_key: Option<NameHash>) -> Self {
        let tags = record.tags.iter().map(|tag| checksum(TAG_SEED, tag));
        let mut hashes: Vec<u64> = tags.chain([checksum(KIND_SEED, &record.kind)]).collect();
        hashes.sort_unstable();
        hashes.dedup();
        Self::new(hashes, dedup_key)
    }

    /// An outline with these labels, ascending.
    pub(crate) fn new(hashes: Vec<u64>, dedup_key: Option<NameHash>) -> Self {
        let label = |hash| RecordLabel { hash, prev: Position::ZERO };
        Self { labels: hashes.into_iter().map(label).collect(), dedup_key }
    }

    /// Its bytes in a snapshot: a tag, the labels with their count, and the name if there is one.
    fn snapshot_len(&self) -> u64 {
        let name = self.dedup_key.map_or(0, |name| size_of_val(&name));
        (6 + HASH_LEN * self.labels.len() + name) as u64
    }

    fn label(&self, hash: u64) -> Option<&RecordLabel> {
        let index = self.labels.binary_search_by_key(&hash, |label| label.hash).ok()?;
        Some(&self.labels[index])
    }
}

/// The newest records.
#[derive(Clone, Debug)]
pub(crate) struct RecentRecords {
    max: usize,
    /// The newest record.
    last: Position,
    /// Without gap up to `last`. A snapshot may hold more than the newest.
    summaries: VecDeque<RecordSummary>,
    /// What they take in a snapshot.
    bytes: u64,
    /// The newest record with each label, by its [`label_key`].
    labels: LinearHashMap<Position>,
    dedup_keys: LinearHashMap<Position>,
    /// The oldest record that a snapshot needs.
    pinned: Option<Position>,
}

impl Default for RecentRecords {
    fn default() -> Self {
        Self::new(Position::ZERO, RECENT_MAX)
    }
}

impl RecentRecords {
    /// Knows nothing of what came up to `last`.
    pub(crate) fn new(last: Position, max: usize) -> Self {
        Self {
            max,
            last,
            summaries: VecDeque::new(),
            bytes: 0,
            labels: LinearHashMap::default(),
            dedup_keys: LinearHashMap::default(),
            pinned: None,
        }
    }

    pub(crate) fn last(&self) -> Position {
        self.last
    }

    /// About how many bytes a snapshot takes for them.
    pub(crate) fn snapshot_len(&self) -> u64 {
        self.bytes
    }

    /// The record before the newest ones, and the last one.
    pub(crate) fn span(&self) -> (Position, Position) {
        (Position::new(self.oldest().get() - 1), self.last)
    }

    /// The oldest record that counts as one of the newest; the next one when there is none.
    pub(crate) fn oldest(&self) -> Position {
        let first = self.first_stored();
        let newest = self.last.get().saturating_sub(self.max as u64);
        first.max(Position::new(newest + 1))
    }

    /// The oldest record that is still here.
    fn first_stored(&self) -> Position {
        Position::new(self.last.get() + 1 - self.summaries.len() as u64)
    }

    /// The outlines from a position on that is still here.
    pub(crate) fn iter_from(
        &self,
        from: Position,
    ) -> impl Iterator<Item = (Position, &RecordSummary)> {
        let skipped = from.get().saturating_sub(self.first_stored().get());
        let skipped = usize::try_from(skipped).unwrap_or(usize::MAX).min(self.summaries.len());
        let positions = (self.first_stored().get() + skipped as u64..).map(Position::new);
        positions.zip(self.summaries.range(skipped..))
    }

    /// The record that has this name.
    pub(crate) fn find(&self, dedup_key: NameHash) -> Option<Position> {
        self.dedup_keys.get(&dedup_key).copied().filter(|position| *position >= self.oldest())
    }

    /// The same records after `after`, as if each had come so many positions later.
    pub(crate) fn shifted(&self, after: Position, by: u64) -> Self {
        let after = after.get().max(self.oldest().get() - 1);
        let mut shifted = Self::new(Position::new(after.saturating_add(by)), self.max);
        for (_, summary) in self.iter_from(Position::new(after + 1)) {
            shifted.push(summary.clone());
        }
        shifted
    }

    /// Adds an outline. Returns the one that is no longer among the newest.
    pub(crate) fn push(
        &mut self,
        mut summary: RecordSummary,
    ) -> Option<(Position, &RecordSummary)> {
        let leaving = self.oldest();
        self.last = self.last.next();
        let last = self.last;
        for label in &mut summary.labels {
            label.prev = self.labels.insert(label_key(label.hash), last).unwrap_or_default();
        }
        if let Some(dedup_key) = summary.dedup_key {
            self.dedup_keys.insert(dedup_key, last);
        }
        if self.summaries.len() == self.summaries.capacity() {
            // Doubled, it would stay half empty once there are as many as ever.
            self.summaries.reserve_exact(self.summaries.len() / 8 + 8);
        }
        self.bytes += summary.snapshot_len();
        self.summaries.push_back(summary);
        if leaving == self.oldest() {
            return None;
        }
        self.iter_from(leaving).next()
    }

    /// Frees a few outlines that nobody needs.
    pub(crate) fn trim(&mut self) {
        let needed = self.pinned.map_or(self.oldest(), |pinned| pinned.min(self.oldest()));
        for _ in 0..TRIM_STEP {
            let first = self.first_stored();
            if first >= needed {
                return;
            }
            let Some(summary) = self.summaries.pop_front() else { return };
            self.bytes -= summary.snapshot_len();
            for label in &summary.labels {
                let key = label_key(label.hash);
                if self.labels.get(&key) == Some(&first) {
                    self.labels.remove(&key);
                }
            }
            if let Some(dedup_key) =
                summary.dedup_key.filter(|dedup_key| self.dedup_keys.get(dedup_key) == Some(&first))
            {
                self.dedup_keys.remove(&dedup_key);
            }
        }
    }

    pub(crate) fn pin(&mut self) {
        self.pinned = Some(self.oldest());
    }

    pub(crate) fn unpin(&mut self) {
        self.pinned = None;
    }

    /// Outlines that are here for a snapshot alone.
    pub(crate) fn preserved_len(&self) -> usize {
        let preserved = self.oldest().get() - self.first_stored().get();
        usize::try_from(preserved).unwrap_or(usize::MAX)
    }

    /// The newest record after `after` that the query describes.
    pub(crate) fn newest_match(
        &self,
        query: &RecordQuery,
        after: Position,
    ) -> Result<Option<Position>, Error> {
        if after > self.last {
            return Err(Error::FuturePosition { requested: after, newest: self.last });
        }
        let oldest = self.oldest();
        if after.next() < oldest {
            return Err(Error::PositionTooOld { position: after });
        }
        let mut newest = None;
        for criterion in &query.any {
            newest = newest.max(self.newest_criterion_match(criterion, after)?);
        }
        Ok(newest)
    }

    fn newest_criterion_match(
        &self,
        criterion: &RecordCriterion,
        after: Position,
    ) -> Result<Option<Position>, Error> {
        let kinds: Vec<u64> =
            criterion.kinds.iter().map(|kind| checksum(KIND_SEED, kind)).collect();
        let tags: Vec<u64> = criterion.tags.iter().map(|tag| checksum(TAG_SEED, tag)).collect();
        let newest = |label: &u64| self.labels.get(&label_key(*label)).copied().unwrap_or_default();
        // Of several tags the one that was used longest ago has the most promising chain.
        let Some(rarest) = tags.iter().min_by_key(|tag| newest(tag)) else {
            let newest = match kinds.is_empty() {
                true => Some(self.last),
                false => kinds.iter().map(newest).max(),
            };
            return Ok(newest.filter(|newest| *newest > after));
        };
        let mut next = newest(rarest);
        for _ in 0..VISITS_MAX {
            if next <= after {
                return Ok(None);
            }
            let summary = self.summary(next);
            let has = |hash: &u64| summary.label(*hash).is_some();
            if tags.iter().all(has) && (kinds.is_empty() || kinds.iter().any(has)) {
                return Ok(Some(next));
            }
            next = summary.label(*rarest).expect("the chain is of this label").prev;
        }
        Err(Error::PositionTooOld { position: after })
    }

    fn summary(&self, position: Position) -> &RecordSummary {
        let index = position.get().checked_sub(self.first_stored().get());
        let index = index.and_then(|index| usize::try_from(index).ok());
        &self.summaries[index.expect("chains are followed among the newest only")]
    }
}

/// Under which key a label is found. Its own hash a caller could choose, and so fill one bucket.
fn label_key(label: u64) -> NameHash {
    NameHash::new(&label.to_le_bytes())
}

impl Encode for RecordSummary {
    fn encode(&self, out: &mut Vec<u8>) {
        u32::try_from(self.labels.len()).expect("a record has few tags").encode(out);
        self.labels.iter().for_each(|label| label.hash.encode(out));
        self.dedup_key.encode(out);
    }
}

impl Decode for RecordSummary {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let start = input.clone();
        let hashes = decode_list(input, HASH_LEN, u64::decode)?;
        if !hashes.is_sorted_by(|one, next| one < next) {
            return Err(start.error("a record's labels in ascending order"));
        }
        Ok(Self::new(hashes, Option::decode(input)?))
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;
    use alloc::vec;

    use synod_base::Bytes;

    use super::*;

    /// A record with its number among three tags, and its number as its name.
    fn push(recent: &mut RecentRecords, index: u64) {
        let tags = vec![Bytes::from(&*format!("tag:{}", index % 3))];
        let record = StreamRecord { kind: "k".into(), tags, ..StreamRecord::default() };
        recent.push(RecordSummary::from_record(&record, Some(NameHash(index.into()))));
        recent.trim();
    }

    fn newest(recent: &RecentRecords, tag: &str, after: u64) -> Result<Option<u64>, Error> {
        let criterion = RecordCriterion { kinds: vec!["k".into()], tags: vec![tag.into()] };
        let found =
            recent.newest_match(&RecordQuery { any: vec![criterion] }, Position::new(after));
        found.map(|found| found.map(Position::get))
    }

    #[test]
    fn queries_see_only_the_window() {
        let mut recent = RecentRecords::new(Position::ZERO, 10);
        (1..=30).for_each(|index| push(&mut recent, index));
        assert_eq!(recent.oldest(), Position::new(21));
        assert_eq!(recent.find(NameHash(20)), None);
        assert_eq!(recent.find(NameHash(21)), Some(Position::new(21)));
        assert_eq!(newest(&recent, "tag:1", 20), Ok(Some(28)));
        assert_eq!(newest(&recent, "tag:1", 28), Ok(None));
        assert_eq!(newest(&recent, "tag:9", 20), Ok(None));
        let position = Position::new(19);
        assert_eq!(newest(&recent, "tag:1", 19), Err(Error::PositionTooOld { position }));
        assert_eq!((recent.labels.len(), recent.dedup_keys.len()), (4, 10), "the rest is freed");
    }

    #[test]
    fn pin_preserves_summaries_without_affecting_queries() {
        let mut recent = RecentRecords::new(Position::ZERO, 10);
        (1..=12).for_each(|index| push(&mut recent, index));
        recent.pin();
        (13..=20).for_each(|index| push(&mut recent, index));
        let pinned = recent.iter_from(Position::new(3)).next().map(|(position, _)| position.get());
        assert_eq!(pinned, Some(3));
        assert_eq!(recent.preserved_len(), 8);
        assert_eq!(recent.find(NameHash(10)), None);
        assert!(newest(&recent, "tag:1", 9).is_err());
        recent.unpin();
        (21..=24).for_each(|index| push(&mut recent, index));
        assert_eq!(recent.preserved_len(), 0, "each record frees a few");
    }

    #[test]
    fn gives_up_after_too_many_partial_matches() {
        let mut recent = RecentRecords::new(Position::ZERO, 4 * VISITS_MAX);
        (1..=4 * VISITS_MAX as u64).for_each(|index| push(&mut recent, index));
        let tags = vec![Bytes::from("tag:0"), Bytes::from("tag:1")];
        let query = RecordQuery { any: vec![RecordCriterion { kinds: vec![], tags }] };
        let position = Position::ZERO;
        assert_eq!(recent.newest_match(&query, position), Err(Error::PositionTooOld { position }));
        let position = Position::new(2 * VISITS_MAX as u64);
        assert_eq!(recent.newest_match(&query, position), Ok(None));
    }
}
