//! Sets of key ranges, for permission checks.

use std::collections::BTreeMap;
use std::ops::Bound;

use synod_store::{Bytes, KeyRange};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RangeEnd {
    Excluded(Bytes),
    Unbounded,
}

/// A union of key ranges, stored as intervals that neither overlap nor touch.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyRangeSet {
    /// Maps each interval's start to its end.
    intervals: BTreeMap<Bytes, RangeEnd>,
}

impl KeyRangeSet {
    pub(crate) fn add(&mut self, range: &KeyRange) {
        let (mut start, mut end) = bounds(range);
        if end <= RangeEnd::Excluded(start.clone()) {
            return;
        }
        // Merge all overlapping and adjacent intervals.
        while let Some((from, to)) = self.last_starting_by(&end)
            && *to >= RangeEnd::Excluded(start.clone())
        {
            (start, end) = (start.min(from.clone()), end.max(to.clone()));
            let from = from.clone();
            self.intervals.remove(&from);
        }
        self.intervals.insert(start, end);
    }

    /// Returns whether the set contains every possible key of `range`.
    pub(crate) fn covers(&self, range: &KeyRange) -> bool {
        let (start, end) = bounds(range);
        let candidates =
            self.intervals.range::<Bytes, _>((Bound::Unbounded, Bound::Included(&start)));
        candidates.last().is_some_and(|(_, to)| RangeEnd::Excluded(start) < *to && end <= *to)
    }

    /// Returns the last interval that starts at or before `end`.
    fn last_starting_by(&self, end: &RangeEnd) -> Option<(&Bytes, &RangeEnd)> {
        match end {
            RangeEnd::Excluded(end) => {
                self.intervals.range::<Bytes, _>((Bound::Unbounded, Bound::Included(end))).last()
            }
            RangeEnd::Unbounded => self.intervals.last_key_value(),
        }
    }
}

fn bounds(range: &KeyRange) -> (Bytes, RangeEnd) {
    match range {
        KeyRange::From(start) => (start.clone(), RangeEnd::Unbounded),
        KeyRange::Key(key) => (key.clone(), RangeEnd::Excluded([&**key, &[0]].concat().into())),
        KeyRange::Span(start, end) => (start.clone(), RangeEnd::Excluded(end.clone())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(start: &str, end: &str) -> KeyRange {
        KeyRange::Span(start.into(), end.into())
    }

    #[test]
    fn merges_adjacent_ranges() {
        let mut ranges = KeyRangeSet::default();
        for range in [span("a", "c"), span("e", "g"), KeyRange::key("m"), span("c", "d")] {
            ranges.add(&range);
        }
        assert_eq!(ranges.intervals.len(), 3, "{ranges:?}");
        assert!(ranges.covers(&span("a", "d")) && ranges.covers(&KeyRange::key("c")));
        assert!(!ranges.covers(&span("a", "e")) && !ranges.covers(&KeyRange::key("d")));
        ranges.add(&span("b", "f"));
        assert!(ranges.covers(&span("a", "g")));
        ranges.add(&KeyRange::From("f".into()));
        assert_eq!(ranges.intervals.len(), 1, "{ranges:?}");
        assert!(ranges.covers(&KeyRange::From("a".into())) && !ranges.covers(&KeyRange::all()));
    }

    /// Regression test for etcd GHSA-xg4h-6gfc-h4m8: a user who could read one key could watch all
    /// keys after it.
    #[test]
    fn single_key_does_not_cover_range() {
        let mut ranges = KeyRangeSet::default();
        ranges.add(&KeyRange::key("k"));
        assert!(ranges.covers(&KeyRange::key("k")));
        for more in [KeyRange::From("k".into()), span("k", "l"), KeyRange::key("k/1")] {
            assert!(!ranges.covers(&more), "{more:?}");
        }
    }

    #[test]
    fn union_is_correct_for_all_small_cases() {
        let keys: Vec<Bytes> = ["", "a", "a\0", "b", "b\0", "c"].map(Into::into).to_vec();
        let mut all = vec![];
        for (n, start) in keys.iter().enumerate() {
            all.extend([KeyRange::Key(start.clone()), KeyRange::From(start.clone())]);
            all.extend(keys[n..].iter().map(|end| KeyRange::Span(start.clone(), end.clone())));
        }
        for one in &all {
            for other in &all {
                let mut ranges = KeyRangeSet::default();
                ranges.add(one);
                ranges.add(other);
                for key in &keys {
                    let is_in = one.contains(key) || other.contains(key);
                    assert_eq!(
                        ranges.covers(&KeyRange::Key(key.clone())),
                        is_in,
                        "{one:?} {other:?}"
                    );
                }
                assert!([one, other].iter().all(|range| {
                    matches!(range, KeyRange::Span(start, end) if start == end)
                        || ranges.covers(range)
                }));
            }
        }
    }
}
