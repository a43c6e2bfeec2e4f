//! An ordered map whose keys are hashes.
//!
//! A lookup in a tree of millions of hashes causes several cache misses. Here the leading bits of a
//! hash select a short sorted bucket, so a lookup touches two memory locations. The map grows by
//! splitting one bucket at a time (linear hashing, Litwin 1980), so no insertion moves all entries.
//!
//! Buckets stay short because clients cannot choose a [`NameHash`]: finding one name for a given
//! bucket takes as many attempts as there are buckets.

use alloc::vec;
use alloc::vec::Vec;
use core::ops::{Bound, RangeBounds};

use super::NameHash;
use crate::snapshot_map::OrderedMap;

/// Average number of entries per bucket.
const LOAD_FACTOR: usize = 16;

/// Buckets up to this length are searched linearly. Unlike binary search, that lets the CPU fetch
/// their cache lines in parallel.
const LINEAR_SEARCH_MAX: usize = 4 * LOAD_FACTOR;

#[derive(Clone, Debug)]
pub(crate) struct LinearHashMap<V> {
    /// Never empty. A bucket's index is its keys' leading bits reversed, so new buckets go at the
    /// end.
    buckets: Vec<Vec<(NameHash, V)>>,
    len: usize,
}

impl<V> Default for LinearHashMap<V> {
    fn default() -> Self {
        Self { buckets: vec![Vec::new()], len: 0 }
    }
}

impl<V> OrderedMap<NameHash, V> for LinearHashMap<V> {
    fn len(&self) -> usize {
        self.len
    }

    fn get(&self, key: &NameHash) -> Option<&V> {
        let (index, offset) = self.find(*key);
        Some(&self.buckets[index][offset.ok()?].1)
    }

    fn get_mut(&mut self, key: &NameHash) -> Option<&mut V> {
        let (index, offset) = self.find(*key);
        Some(&mut self.buckets[index][offset.ok()?].1)
    }

    fn insert(&mut self, key: NameHash, value: V) -> Option<V> {
        let (index, offset) = self.find(key);
        let bucket = &mut self.buckets[index];
        let offset = match offset {
            Ok(offset) => return Some(core::mem::replace(&mut bucket[offset].1, value)),
            Err(offset) => offset,
        };
        if bucket.len() == bucket.capacity() {
            // Doubling would leave buckets a third empty.
            bucket.reserve_exact(bucket.len() / 8 + 2);
        }
        bucket.insert(offset, (key, value));
        self.len += 1;
        if self.len > LOAD_FACTOR * self.buckets.len() {
            self.split();
        }
        None
    }

    fn remove(&mut self, key: &NameHash) -> Option<V> {
        let (index, offset) = self.find(*key);
        let bucket = &mut self.buckets[index];
        let (_, value) = bucket.remove(offset.ok()?);
        if bucket.len() * 4 < bucket.capacity() {
            bucket.shrink_to_fit();
        }
        self.len -= 1;
        Some(value)
    }

    fn iter_from<'a>(
        &'a self,
        start: Bound<NameHash>,
    ) -> impl Iterator<Item = (&'a NameHash, &'a V)>
    where
        V: 'a,
    {
        let first = match start {
            Bound::Excluded(key) | Bound::Included(key) => key_prefix(key),
            Bound::Unbounded => 0,
        };
        let next_prefix =
            |prefix: &u64| (prefix | u64::MAX >> self.bucket(*prefix).1).checked_add(1);
        let prefixes = core::iter::successors(Some(first), next_prefix);
        let entries = prefixes.flat_map(|prefix| &self.buckets[self.bucket(prefix).0]);
        let range = (start, Bound::Unbounded);
        entries.map(|(key, value)| (key, value)).skip_while(move |(key, _)| !range.contains(*key))
    }
}

impl<V> LinearHashMap<V> {
    /// Returns the key's bucket, and its offset or insertion point in that bucket.
    fn find(&self, key: NameHash) -> (usize, Result<usize, usize>) {
        let (index, _) = self.bucket(key_prefix(key));
        let bucket = &self.buckets[index];
        let is_before = |(other, _): &(NameHash, V)| *other < key;
        let offset = match bucket.len() {
            ..=LINEAR_SEARCH_MAX => bucket.iter().take_while(|entry| is_before(entry)).count(),
            _ => bucket.partition_point(is_before),
        };
        let is_present = bucket.get(offset).is_some_and(|(other, _)| *other == key);
        (index, if is_present { Ok(offset) } else { Err(offset) })
    }

    /// Returns the bucket for `prefix`, and the number of leading bits that its keys share.
    fn bucket(&self, prefix: u64) -> (usize, u32) {
        let bits = self.buckets.len().ilog2();
        let reversed = prefix.reverse_bits() & ((2 << bits) - 1);
        let reversed = usize::try_from(reversed).expect("less than twice the buckets");
        let is_split = reversed | 1 << bits < self.buckets.len();
        if is_split { (reversed, bits + 1) } else { (reversed & !(1 << bits), bits) }
    }

    /// Splits the next bucket in round-robin order, moving its upper half to a new bucket.
    fn split(&mut self) {
        let bits = self.buckets.len().ilog2();
        let index = self.buckets.len() - (1 << bits);
        let lower = &mut self.buckets[index];
        let offset =
            lower.partition_point(|(key, _)| (key_prefix(*key) << bits).leading_zeros() > 0);
        let upper = lower.split_off(offset);
        lower.shrink_to_fit();
        self.buckets.push(upper);
    }
}

/// Returns the leading 64 bits of a key, which preserve key order.
fn key_prefix(key: NameHash) -> u64 {
    (key.0 >> 64) as u64
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;

    use super::*;

    /// Inserts and removes `keys`, comparing each result with a `BTreeMap`.
    fn check(keys: &[NameHash]) {
        let (mut map, mut model) = (LinearHashMap::default(), BTreeMap::new());
        for (index, key) in keys.iter().enumerate() {
            assert_eq!(map.insert(*key, index), model.insert(*key, index));
            let earlier = keys[index * 7 % (index + 2) % (index + 1)];
            match index % 5 {
                0 => assert_eq!(map.remove(&earlier), model.remove(&earlier)),
                1 => assert_eq!(map.insert(earlier, index), model.insert(earlier, index)),
                _ => assert_eq!(map.get(&earlier), model.get(&earlier)),
            }
            assert_eq!(map.len(), model.len());
            for start in [Bound::Excluded(earlier), Bound::Included(earlier), Bound::Unbounded] {
                let expected = model.range((start, Bound::Unbounded));
                assert!(
                    index % 23 > 0 || map.iter_from(start).eq(expected),
                    "{start:?} of {index}"
                );
            }
        }
        for key in keys {
            assert_eq!(map.remove(key), model.remove(key));
        }
        assert_eq!(map.iter_from(Bound::Unbounded).count(), 0);
    }

    fn hashes(count: u32) -> Vec<NameHash> {
        (0..count).map(|index| NameHash::new(&index.to_le_bytes())).collect()
    }

    #[test]
    fn matches_btree_map() {
        let mut keys = hashes(2000);
        check(&keys);
        // A snapshot inserts keys in sorted order.
        keys.sort_unstable();
        check(&keys);
        check(&(0..500).flat_map(|index| [NameHash(index), NameHash(!index)]).collect::<Vec<_>>());
    }

    #[test]
    fn buckets_are_short_and_nearly_full() {
        let mut map = LinearHashMap::default();
        for key in hashes(50_000) {
            map.insert(key, ());
        }
        assert!(map.buckets.iter().all(|bucket| bucket.len() <= LINEAR_SEARCH_MAX));
        assert!(map.buckets.iter().map(Vec::capacity).sum::<usize>() < 60_000);
    }
}
