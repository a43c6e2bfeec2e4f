//! What conditions can ask about: the kinds, tags and names of a keyspace's newest records.
//!
//! Each kind and tag is a *label*, of which a hash is kept. A record knows for each of its labels which record had
//! it before, so those with a label are a chain from the newest back. Two labels with one hash let a condition fail
//! that holds; then the caller reads on, finds nothing, and passes with its new position.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

use synod_base::{Decode, DecodeError, Encode, Position, Reader, checksum};

use super::{ByHash, NameHash};
use crate::codec_util::list;
use crate::ledger::Ordered;
use crate::{Criterion, Error, Query, Record};

/// How many records are the newest.
pub(crate) const RECENT_MAX: usize = 1 << 20;

/// How many records one criterion is compared with before the caller is told to read on.
const VISITS_MAX: usize = 10_000;

/// Outlines that each push lets go of, when a snapshot had held them.
const TRIM_STEP: usize = 4;

/// Bytes of a label's hash.
const HASH_LEN: usize = 8;

/// Seeds, so that a kind is never taken for a tag.
const KIND: u64 = 1;
const TAG: u64 = 2;

/// What is kept of a record.
#[derive(Clone, Debug)]
pub(crate) struct Outline {
    /// Its kind and its tags, by their hashes.
    pub(crate) labels: Box<[Label]>,
    /// What makes it one of a kind.
    pub(crate) once: Option<NameHash>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Label {
    pub(crate) hash: u64,
    /// The newest record before that has it, too.
    before: Position,
}

impl Outline {
    pub(crate) fn of(record: &Record, once: Option<NameHash>) -> Self {
        let tags = record.tags.iter().map(|tag| checksum(TAG, tag));
        let mut hashes: Vec<u64> = tags.chain([checksum(KIND, &record.kind)]).collect();
        hashes.sort_unstable();
        hashes.dedup();
        Self::new(hashes, once)
    }

    /// An outline with these labels, ascending.
    pub(crate) fn new(hashes: Vec<u64>, once: Option<NameHash>) -> Self {
        let label = |hash| Label { hash, before: Position::ZERO };
        Self { labels: hashes.into_iter().map(label).collect(), once }
    }

    /// Its bytes in a snapshot: a tag, the labels with their count, and the name if there is one.
    fn snapshot_len(&self) -> u64 {
        let name = self.once.map_or(0, |name| size_of_val(&name));
        (6 + HASH_LEN * self.labels.len() + name) as u64
    }

    fn label(&self, hash: u64) -> Option<&Label> {
        let nth = self.labels.binary_search_by_key(&hash, |label| label.hash).ok()?;
        Some(&self.labels[nth])
    }
}

/// The newest records.
#[derive(Clone, Debug)]
pub(crate) struct Recent {
    max: usize,
    /// The newest record.
    last: Position,
    /// Without gap up to `last`. A snapshot may hold more than the newest.
    outlines: VecDeque<Outline>,
    /// What they take in a snapshot.
    bytes: u64,
    /// The newest record with each label, by its [`key`].
    labels: ByHash<Position>,
    names: ByHash<Position>,
    /// The oldest record that a snapshot needs.
    held: Option<Position>,
}

impl Default for Recent {
    fn default() -> Self {
        Self::new(Position::ZERO, RECENT_MAX)
    }
}

impl Recent {
    /// Knows nothing of what came up to `last`.
    pub(crate) fn new(last: Position, max: usize) -> Self {
        Self {
            max,
            last,
            outlines: VecDeque::new(),
            bytes: 0,
            labels: ByHash::default(),
            names: ByHash::default(),
            held: None,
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
        let first = self.first();
        let newest = self.last.get().saturating_sub(self.max as u64);
        first.max(Position::new(newest + 1))
    }

    /// The oldest record that is still here.
    fn first(&self) -> Position {
        Position::new(self.last.get() + 1 - self.outlines.len() as u64)
    }

    /// The outlines from a position on that is still here.
    pub(crate) fn from(&self, from: Position) -> impl Iterator<Item = (Position, &Outline)> {
        let skipped = from.get().saturating_sub(self.first().get());
        let skipped = usize::try_from(skipped).unwrap_or(usize::MAX).min(self.outlines.len());
        let positions = (self.first().get() + skipped as u64..).map(Position::new);
        positions.zip(self.outlines.range(skipped..))
    }

    /// The record that has this name.
    pub(crate) fn find(&self, once: NameHash) -> Option<Position> {
        self.names.get(&once).copied().filter(|position| *position >= self.oldest())
    }

    /// The same records after `after`, as if each had come so many positions later.
    pub(crate) fn moved(&self, after: Position, by: u64) -> Self {
        let after = after.get().max(self.oldest().get() - 1);
        let mut moved = Self::new(Position::new(after.saturating_add(by)), self.max);
        for (_, outline) in self.from(Position::new(after + 1)) {
            moved.push(outline.clone());
        }
        moved
    }

    /// Adds an outline. Returns the one that is no longer among the newest.
    pub(crate) fn push(&mut self, mut outline: Outline) -> Option<(Position, &Outline)> {
        let leaving = self.oldest();
        self.last = self.last.next();
        let last = self.last;
        for label in &mut outline.labels {
            label.before = self.labels.insert(key(label.hash), last).unwrap_or_default();
        }
        if let Some(once) = outline.once {
            self.names.insert(once, last);
        }
        if self.outlines.len() == self.outlines.capacity() {
            // Doubled, it would stay half empty once there are as many as ever.
            self.outlines.reserve_exact(self.outlines.len() / 8 + 8);
        }
        self.bytes += outline.snapshot_len();
        self.outlines.push_back(outline);
        if leaving == self.oldest() {
            return None;
        }
        self.from(leaving).next()
    }

    /// Frees a few outlines that nobody needs.
    pub(crate) fn trim(&mut self) {
        let needed = self.held.map_or(self.oldest(), |held| held.min(self.oldest()));
        for _ in 0..TRIM_STEP {
            let first = self.first();
            if first >= needed {
                return;
            }
            let Some(outline) = self.outlines.pop_front() else { return };
            self.bytes -= outline.snapshot_len();
            for label in &outline.labels {
                let key = key(label.hash);
                if self.labels.get(&key) == Some(&first) {
                    self.labels.remove(&key);
                }
            }
            if let Some(once) = outline.once.filter(|once| self.names.get(once) == Some(&first)) {
                self.names.remove(&once);
            }
        }
    }

    pub(crate) fn pin(&mut self) {
        self.held = Some(self.oldest());
    }

    pub(crate) fn unpin(&mut self) {
        self.held = None;
    }

    /// Outlines that are here for a snapshot alone.
    pub(crate) fn kept(&self) -> usize {
        let kept = self.oldest().get() - self.first().get();
        usize::try_from(kept).unwrap_or(usize::MAX)
    }

    /// The newest record after `after` that the query describes.
    pub(crate) fn newest_match(
        &self,
        query: &Query,
        after: Position,
    ) -> Result<Option<Position>, Error> {
        if after > self.last {
            return Err(Error::FuturePosition { requested: after, newest: self.last });
        }
        let oldest = self.oldest();
        if after.next() < oldest {
            return Err(Error::ReadOn { position: after });
        }
        let mut newest = None;
        for criterion in &query.any {
            newest = newest.max(self.newest_fitting(criterion, after)?);
        }
        Ok(newest)
    }

    fn newest_fitting(
        &self,
        criterion: &Criterion,
        after: Position,
    ) -> Result<Option<Position>, Error> {
        let kinds: Vec<u64> = criterion.kinds.iter().map(|kind| checksum(KIND, kind)).collect();
        let tags: Vec<u64> = criterion.tags.iter().map(|tag| checksum(TAG, tag)).collect();
        let newest = |label: &u64| self.labels.get(&key(*label)).copied().unwrap_or_default();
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
            let outline = self.outline(next);
            let has = |hash: &u64| outline.label(*hash).is_some();
            if tags.iter().all(has) && (kinds.is_empty() || kinds.iter().any(has)) {
                return Ok(Some(next));
            }
            next = outline.label(*rarest).expect("the chain is of this label").before;
        }
        Err(Error::ReadOn { position: after })
    }

    fn outline(&self, position: Position) -> &Outline {
        let nth = position.get().checked_sub(self.first().get());
        let nth = nth.and_then(|nth| usize::try_from(nth).ok());
        &self.outlines[nth.expect("chains are followed among the newest only")]
    }
}

/// Under which key a label is found. Its own hash a caller could choose, and so fill one bucket.
fn key(label: u64) -> NameHash {
    NameHash::of(&label.to_le_bytes())
}

impl Encode for Outline {
    fn encode(&self, out: &mut Vec<u8>) {
        u32::try_from(self.labels.len()).expect("a record has few tags").encode(out);
        self.labels.iter().for_each(|label| label.hash.encode(out));
        self.once.encode(out);
    }
}

impl Decode for Outline {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let at = input.clone();
        let hashes = list(input, HASH_LEN, u64::decode)?;
        if !hashes.is_sorted_by(|one, next| one < next) {
            return Err(at.error("a record's labels in ascending order"));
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
    fn push(recent: &mut Recent, nth: u64) {
        let tags = vec![Bytes::from(&*format!("tag:{}", nth % 3))];
        let record = Record { kind: "k".into(), tags, ..Record::default() };
        recent.push(Outline::of(&record, Some(NameHash(nth.into()))));
        recent.trim();
    }

    fn newest(recent: &Recent, tag: &str, after: u64) -> Result<Option<u64>, Error> {
        let criterion = Criterion { kinds: vec!["k".into()], tags: vec![tag.into()] };
        let found = recent.newest_match(&Query { any: vec![criterion] }, Position::new(after));
        found.map(|found| found.map(Position::get))
    }

    #[test]
    fn only_the_newest_records_can_be_asked_about() {
        let mut recent = Recent::new(Position::ZERO, 10);
        (1..=30).for_each(|nth| push(&mut recent, nth));
        assert_eq!(recent.oldest(), Position::new(21));
        assert_eq!(recent.find(NameHash(20)), None);
        assert_eq!(recent.find(NameHash(21)), Some(Position::new(21)));
        assert_eq!(newest(&recent, "tag:1", 20), Ok(Some(28)));
        assert_eq!(newest(&recent, "tag:1", 28), Ok(None));
        assert_eq!(newest(&recent, "tag:9", 20), Ok(None));
        let position = Position::new(19);
        assert_eq!(newest(&recent, "tag:1", 19), Err(Error::ReadOn { position }));
        assert_eq!((recent.labels.len(), recent.names.len()), (4, 10), "the rest is freed");
    }

    #[test]
    fn what_a_snapshot_needs_stays_and_changes_no_answer() {
        let mut recent = Recent::new(Position::ZERO, 10);
        (1..=12).for_each(|nth| push(&mut recent, nth));
        recent.pin();
        (13..=20).for_each(|nth| push(&mut recent, nth));
        let held = recent.from(Position::new(3)).next().map(|(position, _)| position.get());
        assert_eq!(held, Some(3));
        assert_eq!(recent.kept(), 8);
        assert_eq!(recent.find(NameHash(10)), None);
        assert!(newest(&recent, "tag:1", 9).is_err());
        recent.unpin();
        (21..=24).for_each(|nth| push(&mut recent, nth));
        assert_eq!(recent.kept(), 0, "each record frees a few");
    }

    #[test]
    fn a_criterion_that_many_records_fit_half_is_given_up() {
        let mut recent = Recent::new(Position::ZERO, 4 * VISITS_MAX);
        (1..=4 * VISITS_MAX as u64).for_each(|nth| push(&mut recent, nth));
        let tags = vec![Bytes::from("tag:0"), Bytes::from("tag:1")];
        let query = Query { any: vec![Criterion { kinds: vec![], tags }] };
        let position = Position::ZERO;
        assert_eq!(recent.newest_match(&query, position), Err(Error::ReadOn { position }));
        let position = Position::new(2 * VISITS_MAX as u64);
        assert_eq!(recent.newest_match(&query, position), Ok(None));
    }
}
