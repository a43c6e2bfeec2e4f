//! An ordered map whose keys are hashes.
//!
//! In a tree of millions of hashes each search misses the processor's caches at several levels. Here the first bits of
//! a hash name a short sorted bucket, so a search touches two places. The map grows by one bucket at a time, which
//! takes the upper half of another (linear hashing, Litwin 1980): no insertion waits for all entries to be moved.
//!
//! Buckets stay short because nobody can choose a [`NameHash`]: each name for one bucket takes as many tries as there
//! are buckets.

use alloc::vec;
use alloc::vec::Vec;
use core::ops::{Bound, RangeBounds};

use super::NameHash;
use crate::ledger::Ordered;

/// Entries of a bucket on average.
const LOAD: usize = 16;

/// Buckets up to this length are searched from the front: unlike halving, that has memory fetch their lines at once.
const SCANNED_MAX: usize = 4 * LOAD;

#[derive(Clone, Debug)]
pub(crate) struct ByHash<V> {
    /// Never none. The number of each is the first bits of its keys in reverse, so a new one goes to the end.
    buckets: Vec<Vec<(NameHash, V)>>,
    len: usize,
}

impl<V> Default for ByHash<V> {
    fn default() -> Self {
        Self { buckets: vec![Vec::new()], len: 0 }
    }
}

impl<V> Ordered<NameHash, V> for ByHash<V> {
    fn len(&self) -> usize {
        self.len
    }

    fn get(&self, key: &NameHash) -> Option<&V> {
        let (nth, at) = self.find(*key);
        Some(&self.buckets[nth][at.ok()?].1)
    }

    fn get_mut(&mut self, key: &NameHash) -> Option<&mut V> {
        let (nth, at) = self.find(*key);
        Some(&mut self.buckets[nth][at.ok()?].1)
    }

    fn insert(&mut self, key: NameHash, value: V) -> Option<V> {
        let (nth, at) = self.find(key);
        let bucket = &mut self.buckets[nth];
        let at = match at {
            Ok(at) => return Some(core::mem::replace(&mut bucket[at].1, value)),
            Err(at) => at,
        };
        if bucket.len() == bucket.capacity() {
            // Doubled, buckets would be a third empty.
            bucket.reserve_exact(bucket.len() / 8 + 2);
        }
        bucket.insert(at, (key, value));
        self.len += 1;
        if self.len > LOAD * self.buckets.len() {
            self.split();
        }
        None
    }

    fn remove(&mut self, key: &NameHash) -> Option<V> {
        let (nth, at) = self.find(*key);
        let bucket = &mut self.buckets[nth];
        let (_, value) = bucket.remove(at.ok()?);
        if bucket.len() * 4 < bucket.capacity() {
            bucket.shrink_to_fit();
        }
        self.len -= 1;
        Some(value)
    }

    fn onwards<'a>(&'a self, start: Bound<NameHash>) -> impl Iterator<Item = (&'a NameHash, &'a V)>
    where
        V: 'a,
    {
        let first = match start {
            Bound::Excluded(key) | Bound::Included(key) => front(key),
            Bound::Unbounded => 0,
        };
        let behind = |front: &u64| (front | u64::MAX >> self.bucket(*front).1).checked_add(1);
        let fronts = core::iter::successors(Some(first), behind);
        let entries = fronts.flat_map(|front| &self.buckets[self.bucket(front).0]);
        let wanted = (start, Bound::Unbounded);
        entries.map(|(key, value)| (key, value)).skip_while(move |(key, _)| !wanted.contains(*key))
    }
}

impl<V> ByHash<V> {
    /// The bucket of a key, and where it is there or would be.
    fn find(&self, key: NameHash) -> (usize, Result<usize, usize>) {
        let (nth, _) = self.bucket(front(key));
        let bucket = &self.buckets[nth];
        let is_before = |(other, _): &(NameHash, V)| *other < key;
        let at = match bucket.len() {
            ..=SCANNED_MAX => bucket.iter().take_while(|entry| is_before(entry)).count(),
            _ => bucket.partition_point(is_before),
        };
        let is_there = bucket.get(at).is_some_and(|(other, _)| *other == key);
        (nth, if is_there { Ok(at) } else { Err(at) })
    }

    /// The bucket of the keys that begin so, and how many of their first bits are alike.
    fn bucket(&self, front: u64) -> (usize, u32) {
        let bits = self.buckets.len().ilog2();
        let reversed = front.reverse_bits() & ((2 << bits) - 1);
        let reversed = usize::try_from(reversed).expect("less than twice the buckets");
        let is_split = reversed | 1 << bits < self.buckets.len();
        if is_split { (reversed, bits + 1) } else { (reversed & !(1 << bits), bits) }
    }

    /// Adds a bucket with the upper half of the one whose turn it is.
    fn split(&mut self) {
        let bits = self.buckets.len().ilog2();
        let nth = self.buckets.len() - (1 << bits);
        let lower = &mut self.buckets[nth];
        let at = lower.partition_point(|(key, _)| (front(*key) << bits).leading_zeros() > 0);
        let upper = lower.split_off(at);
        lower.shrink_to_fit();
        self.buckets.push(upper);
    }
}

/// The first bits of a key, in the order of keys.
fn front(key: NameHash) -> u64 {
    (key.0 >> 64) as u64
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;

    use super::*;

    /// Inserts and removes these keys here and in a tree.
    fn check(keys: &[NameHash]) {
        let (mut map, mut model) = (ByHash::default(), BTreeMap::new());
        for (nth, key) in keys.iter().enumerate() {
            assert_eq!(map.insert(*key, nth), model.insert(*key, nth));
            let earlier = keys[nth * 7 % (nth + 2) % (nth + 1)];
            match nth % 5 {
                0 => assert_eq!(map.remove(&earlier), model.remove(&earlier)),
                1 => assert_eq!(map.insert(earlier, nth), model.insert(earlier, nth)),
                _ => assert_eq!(map.get(&earlier), model.get(&earlier)),
            }
            assert_eq!(map.len(), model.len());
            for start in [Bound::Excluded(earlier), Bound::Included(earlier), Bound::Unbounded] {
                let expected = model.range((start, Bound::Unbounded));
                assert!(nth % 23 > 0 || map.onwards(start).eq(expected), "{start:?} of {nth}");
            }
        }
        for key in keys {
            assert_eq!(map.remove(key), model.remove(key));
        }
        assert_eq!(map.onwards(Bound::Unbounded).count(), 0);
    }

    fn hashes(count: u32) -> Vec<NameHash> {
        (0..count).map(|nth| NameHash::of(&nth.to_le_bytes())).collect()
    }

    #[test]
    fn it_answers_as_a_tree_does_whatever_the_keys() {
        let mut keys = hashes(2000);
        check(&keys);
        // As a snapshot brings them.
        keys.sort_unstable();
        check(&keys);
        check(&(0..500).flat_map(|nth| [NameHash(nth), NameHash(!nth)]).collect::<Vec<_>>());
    }

    #[test]
    fn buckets_are_short_and_nearly_full() {
        let mut map = ByHash::default();
        for key in hashes(50_000) {
            map.insert(key, ());
        }
        assert!(map.buckets.iter().all(|bucket| bucket.len() <= SCANNED_MAX));
        assert!(map.buckets.iter().map(Vec::capacity).sum::<usize>() < 60_000);
    }
}
