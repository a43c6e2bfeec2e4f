//! Sets of keys that somebody may use.

use std::collections::BTreeMap;
use std::ops::Bound;

use synod_store::{Bytes, KeyRange};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum End {
    /// Before this key.
    Before(Bytes),
    /// Nowhere.
    Open,
}

/// A union of ranges, as pieces that do not touch.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ranges {
    /// Ends by starts.
    pieces: BTreeMap<Bytes, End>,
}

impl Ranges {
    pub(crate) fn add(&mut self, range: &KeyRange) {
        let (mut start, mut end) = bounds(range);
        if end <= End::Before(start.clone()) {
            return;
        }
        // Whatever it touches becomes one piece with it.
        while let Some((from, to)) = self.last_until(&end)
            && *to >= End::Before(start.clone())
        {
            (start, end) = (start.min(from.clone()), end.max(to.clone()));
            let from = from.clone();
            self.pieces.remove(&from);
        }
        self.pieces.insert(start, end);
    }

    /// Whether every key of `range` is in it, also those that do not exist.
    pub(crate) fn covers(&self, range: &KeyRange) -> bool {
        let (start, end) = bounds(range);
        let piece = self.pieces.range::<Bytes, _>((Bound::Unbounded, Bound::Included(&start)));
        piece.last().is_some_and(|(_, to)| End::Before(start) < *to && end <= *to)
    }

    /// The last piece that starts at `end` or before it.
    fn last_until(&self, end: &End) -> Option<(&Bytes, &End)> {
        match end {
            End::Before(end) => {
                self.pieces.range::<Bytes, _>((Bound::Unbounded, Bound::Included(end))).last()
            }
            End::Open => self.pieces.last_key_value(),
        }
    }
}

fn bounds(range: &KeyRange) -> (Bytes, End) {
    match range {
        KeyRange::From(start) => (start.clone(), End::Open),
        KeyRange::Key(key) => (key.clone(), End::Before([&**key, &[0]].concat().into())),
        KeyRange::Span(start, end) => (start.clone(), End::Before(end.clone())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(start: &str, end: &str) -> KeyRange {
        KeyRange::Span(start.into(), end.into())
    }

    #[test]
    fn ranges_that_touch_are_one() {
        let mut ranges = Ranges::default();
        for range in [span("a", "c"), span("e", "g"), KeyRange::key("m"), span("c", "d")] {
            ranges.add(&range);
        }
        assert_eq!(ranges.pieces.len(), 3, "{ranges:?}");
        assert!(ranges.covers(&span("a", "d")) && ranges.covers(&KeyRange::key("c")));
        assert!(!ranges.covers(&span("a", "e")) && !ranges.covers(&KeyRange::key("d")));
        ranges.add(&span("b", "f"));
        assert!(ranges.covers(&span("a", "g")));
        ranges.add(&KeyRange::From("f".into()));
        assert_eq!(ranges.pieces.len(), 1, "{ranges:?}");
        assert!(ranges.covers(&KeyRange::From("a".into())) && !ranges.covers(&KeyRange::all()));
    }

    /// etcd, GHSA-xg4h-6gfc-h4m8.
    #[test]
    fn a_key_alone_covers_no_open_range() {
        let mut ranges = Ranges::default();
        ranges.add(&KeyRange::key("k"));
        assert!(ranges.covers(&KeyRange::key("k")));
        for more in [KeyRange::From("k".into()), span("k", "l"), KeyRange::key("k/1")] {
            assert!(!ranges.covers(&more), "{more:?}");
        }
    }

    #[test]
    fn unions_are_right_for_every_small_case() {
        let keys: Vec<Bytes> = ["", "a", "a\0", "b", "b\0", "c"].map(Into::into).to_vec();
        let mut all = vec![];
        for (n, start) in keys.iter().enumerate() {
            all.extend([KeyRange::Key(start.clone()), KeyRange::From(start.clone())]);
            all.extend(keys[n..].iter().map(|end| KeyRange::Span(start.clone(), end.clone())));
        }
        for one in &all {
            for other in &all {
                let mut ranges = Ranges::default();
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
