//! An ordered map with a copy-on-write snapshot.

use alloc::collections::BTreeMap;
use core::cmp::Ordering;
use core::ops::Bound;

/// An ordered map whose state can be pinned for one snapshot at a time. While it is pinned, the
/// first change to each entry preserves the old value. Pinning is O(1), and each change then costs
/// one extra insertion.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotMap<K, V, Live = BTreeMap<K, V>> {
    live: Live,
    preserved: Option<BTreeMap<K, Option<V>>>,
}

/// Storage for the live entries of a [`SnapshotMap`].
pub(crate) trait OrderedMap<K, V> {
    fn len(&self) -> usize;
    fn get(&self, key: &K) -> Option<&V>;
    fn get_mut(&mut self, key: &K) -> Option<&mut V>;
    fn insert(&mut self, key: K, value: V) -> Option<V>;
    fn remove(&mut self, key: &K) -> Option<V>;
    /// Returns the entries from `start` on, in ascending order.
    fn iter_from<'a>(&'a self, start: Bound<K>) -> impl Iterator<Item = (&'a K, &'a V)>
    where
        K: 'a,
        V: 'a;
}

impl<K, V, Live: Default> Default for SnapshotMap<K, V, Live> {
    fn default() -> Self {
        Self { live: Live::default(), preserved: None }
    }
}

impl<K: Ord + Clone, V: Clone, Live: OrderedMap<K, V>> SnapshotMap<K, V, Live> {
    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        self.live.get(key)
    }

    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let value = self.live.get_mut(key)?;
        if let Some(preserved) = &mut self.preserved
            && !preserved.contains_key(key)
        {
            preserved.insert(key.clone(), Some(value.clone()));
        }
        Some(value)
    }

    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let Some(preserved) = &mut self.preserved else { return self.live.insert(key, value) };
        let old = self.live.insert(key.clone(), value);
        preserved.entry(key).or_insert_with(|| old.clone());
        old
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        let old = self.live.remove(key)?;
        if let Some(preserved) = &mut self.preserved {
            preserved.entry(key.clone()).or_insert_with(|| Some(old.clone()));
        }
        Some(old)
    }

    pub(crate) fn len(&self) -> usize {
        self.live.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.live.iter_from(Bound::Unbounded)
    }

    /// Returns the entries at or after `from`.
    pub(crate) fn iter_from(&self, from: &K) -> impl Iterator<Item = (&K, &V)> {
        self.live.iter_from(Bound::Included(from.clone()))
    }

    /// Pins the current state, replacing any earlier pin.
    pub(crate) fn pin(&mut self) {
        self.preserved = Some(BTreeMap::new());
    }

    pub(crate) fn unpin(&mut self) {
        self.preserved = None;
    }

    /// Returns the number of preserved old values.
    pub(crate) fn preserved_len(&self) -> usize {
        self.preserved.as_ref().map_or(0, BTreeMap::len)
    }

    /// Returns the value of `key` in the pinned state.
    pub(crate) fn get_pinned(&self, key: &K) -> Option<&V> {
        match self.preserved.as_ref().and_then(|preserved| preserved.get(key)) {
            Some(preserved) => preserved.as_ref(),
            None => self.live.get(key),
        }
    }

    /// Returns the entries of the pinned state, resuming after the key `after` if given.
    pub(crate) fn iter_pinned<'a>(
        &'a self,
        after: Option<&'a K>,
    ) -> impl Iterator<Item = (&'a K, &'a V)> {
        let bounds = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let mut live = self.live.iter_from(bounds.0.cloned()).peekable();
        let mut preserved = self
            .preserved
            .as_ref()
            .map(|map| map.range::<K, _>(bounds))
            .into_iter()
            .flatten()
            .peekable();
        core::iter::from_fn(move || {
            loop {
                let order = match (live.peek(), preserved.peek()) {
                    (None, None) => return None,
                    (Some(_), None) => Ordering::Less,
                    (None, Some(_)) => Ordering::Greater,
                    (Some((live_key, _)), Some((preserved_key, _))) => live_key.cmp(preserved_key),
                };
                if order == Ordering::Less {
                    return live.next();
                }
                if order == Ordering::Equal {
                    live.next();
                }
                if let Some((key, Some(value))) = preserved.next() {
                    return Some((key, value));
                }
            }
        })
    }
}

impl<K: Ord, V> OrderedMap<K, V> for BTreeMap<K, V> {
    fn len(&self) -> usize {
        self.len()
    }

    fn get(&self, key: &K) -> Option<&V> {
        self.get(key)
    }

    fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.get_mut(key)
    }

    fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.insert(key, value)
    }

    fn remove(&mut self, key: &K) -> Option<V> {
        self.remove(key)
    }

    fn iter_from<'a>(&'a self, start: Bound<K>) -> impl Iterator<Item = (&'a K, &'a V)>
    where
        K: 'a,
        V: 'a,
    {
        self.range((start, Bound::Unbounded))
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;
    use alloc::vec::Vec;

    use super::*;

    fn pinned_entries(map: &SnapshotMap<u8, char>) -> Vec<(u8, char)> {
        map.iter_pinned(None).map(|(key, value)| (*key, *value)).collect()
    }

    #[test]
    fn pin_preserves_old_entries() {
        let mut map = SnapshotMap::<u8, char>::default();
        map.insert(1, 'a');
        map.insert(2, 'b');
        map.insert(4, 'd');
        map.pin();
        map.insert(0, 'n');
        *map.get_mut(&2).expect("key exists") = 'x';
        map.remove(&1);
        map.insert(1, 'z');
        map.insert(3, 'n');
        map.remove(&3);
        map.remove(&4);
        assert_eq!(map.get_pinned(&2), Some(&'b'));
        assert_eq!(map.get_pinned(&3), None);
        *map.get_mut(&2).expect("key exists") = 'y';
        assert_eq!(pinned_entries(&map), vec![(1, 'a'), (2, 'b'), (4, 'd')]);
        assert_eq!(map.iter_pinned(Some(&1)).count(), 2);
        map.unpin();
        assert_eq!(pinned_entries(&map), vec![(0, 'n'), (1, 'z'), (2, 'y')]);
    }
}
