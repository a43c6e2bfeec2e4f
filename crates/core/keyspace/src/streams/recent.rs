//! An index of the kinds, tags and deduplication keys of a keyspace's recent records, for append
//! conditions.
//!
//! Each kind and tag is a *label*, stored as a hash. For each label, a record links to the previous
//! record with that label, forming a chain from newest to oldest. A hash collision can fail a
//! condition spuriously. The client then reads the newer records, finds no match, and succeeds with
//! its new position.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

use synod_base::{Decode, DecodeError, Encode, Position, Reader, checksum};

use super::{LinearHashMap, NameHash};
use crate::codec_util::decode_list;
use crate::snapshot_map::OrderedMap;
use crate::{Error, RecordCriterion, RecordQuery, StreamRecord};

/// Number of records in the recent window.
pub(crate) const RECENT_MAX: usize = 1 << 20;

/// Maximum number of records compared with one criterion before failing with
/// [`Error::PositionTooOld`].
const VISITS_MAX: usize = 10_000;

/// Maximum number of summaries freed per push, to catch up after a snapshot.
const TRIM_STEP: usize = 4;

/// Bytes of a label's hash.
const HASH_LEN: usize = 8;

/// Kinds and tags use different hash seeds, so that equal strings do not collide.
const KIND_SEED: u64 = 1;
const TAG_SEED: u64 = 2;

/// The hashes of a record that append conditions need.
#[derive(Clone, Debug)]
pub(crate) struct RecordSummary {
    /// The record's kind and tags, sorted by hash.
    pub(crate) labels: Box<[RecordLabel]>,
    pub(crate) dedup_key: Option<NameHash>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordLabel {
    pub(crate) hash: u64,
    /// The previous record with this label.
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

    /// Creates a summary from label hashes in ascending order.
    pub(crate) fn new(hashes: Vec<u64>, dedup_key: Option<NameHash>) -> Self {
        let label = |hash| RecordLabel { hash, prev: Position::ZERO };
        Self { labels: hashes.into_iter().map(label).collect(), dedup_key }
    }

    /// Returns the size in a snapshot: a tag, the labels with their count, and the optional
    /// deduplication key.
    fn snapshot_len(&self) -> u64 {
        let name = self.dedup_key.map_or(0, |name| size_of_val(&name));
        (6 + HASH_LEN * self.labels.len() + name) as u64
    }

    fn label(&self, hash: u64) -> Option<&RecordLabel> {
        let index = self.labels.binary_search_by_key(&hash, |label| label.hash).ok()?;
        Some(&self.labels[index])
    }
}

/// A sliding window over the summaries of the newest records.
#[derive(Clone, Debug)]
pub(crate) struct RecentRecords {
    window_len: usize,
    /// The newest record.
    last: Position,
    /// Contiguous up to `last`. May extend before the window while a snapshot is in progress.
    summaries: VecDeque<RecordSummary>,
    /// The size of `summaries` in a snapshot.
    bytes: u64,
    /// The newest record with each label, by [`label_key`].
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
    /// Creates an empty window that starts after position `last`.
    pub(crate) fn new(last: Position, window_len: usize) -> Self {
        Self {
            window_len,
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

    /// Estimates the window's size in a snapshot.
    pub(crate) fn snapshot_len(&self) -> u64 {
        self.bytes
    }

    /// Returns the window's exclusive start and inclusive end.
    pub(crate) fn span(&self) -> (Position, Position) {
        (Position::new(self.oldest().get() - 1), self.last)
    }

    /// Returns the oldest position in the window, or the next position if the window is empty.
    pub(crate) fn oldest(&self) -> Position {
        let first = self.first_stored();
        let last_outside = self.last.get().saturating_sub(self.window_len as u64);
        first.max(Position::new(last_outside + 1))
    }

    /// Returns the oldest position still in memory.
    fn first_stored(&self) -> Position {
        Position::new(self.last.get() + 1 - self.summaries.len() as u64)
    }

    /// Returns the summaries in memory at or after `from`.
    pub(crate) fn iter_from(
        &self,
        from: Position,
    ) -> impl Iterator<Item = (Position, &RecordSummary)> {
        let skipped = from.get().saturating_sub(self.first_stored().get());
        let skipped = usize::try_from(skipped).unwrap_or(usize::MAX).min(self.summaries.len());
        let positions = (self.first_stored().get() + skipped as u64..).map(Position::new);
        positions.zip(self.summaries.range(skipped..))
    }

    /// Returns the position of the record with this deduplication key, if it is in the window.
    pub(crate) fn find(&self, dedup_key: NameHash) -> Option<Position> {
        self.dedup_keys.get(&dedup_key).copied().filter(|position| *position >= self.oldest())
    }

    /// Returns a copy of the records after `after`, shifted forward by `distance` positions.
    pub(crate) fn shifted(&self, after: Position, distance: u64) -> Self {
        let after = after.get().max(self.oldest().get() - 1);
        let mut shifted = Self::new(Position::new(after.saturating_add(distance)), self.window_len);
        for (_, summary) in self.iter_from(Position::new(after + 1)) {
            shifted.push(summary.clone());
        }
        shifted
    }

    /// Adds a summary, and returns the one that leaves the window.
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
            // Doubling would leave half of the capacity unused once the window is full.
            self.summaries.reserve_exact(self.summaries.len() / 8 + 8);
        }
        self.bytes += summary.snapshot_len();
        self.summaries.push_back(summary);
        if leaving == self.oldest() {
            return None;
        }
        self.iter_from(leaving).next()
    }

    /// Frees a few summaries that are outside the window and not pinned.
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

    /// Returns the number of summaries preserved only for a snapshot.
    pub(crate) fn preserved_len(&self) -> usize {
        let preserved = self.oldest().get() - self.first_stored().get();
        usize::try_from(preserved).unwrap_or(usize::MAX)
    }

    /// Returns the newest record after `after` that matches `query`.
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
        // The least recently used tag probably has the shortest chain.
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
            next = summary.label(*rarest).expect("every record in the chain has this label").prev;
        }
        Err(Error::PositionTooOld { position: after })
    }

    fn summary(&self, position: Position) -> &RecordSummary {
        let index = position.get().checked_sub(self.first_stored().get());
        let index = index.and_then(|index| usize::try_from(index).ok());
        &self.summaries[index.expect("chains are only followed within the window")]
    }
}

/// Rehashes a label into a map key with SHA-256. The label hash is not cryptographic, so clients
/// could otherwise choose labels that all fall into one bucket.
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

    /// Pushes a record with the tag `index % 3` and the deduplication key `index`.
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
