//! Finds the watchers of a key.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use synod_base::{Bytes, KeyspaceId};

use crate::KeyRange;

/// Indexes watchers by key range, so that a change wakes only the affected ones.
///
/// Nearly all watches are on a single key or a prefix. These take one lookup for the key, and one
/// for each prefix length in use. Other ranges are scanned linearly.
#[derive(Clone, Debug, Default)]
pub struct WatchIndex {
    watchers: BTreeMap<u64, (KeyspaceId, WatchTarget)>,
    keys: BTreeMap<(KeyspaceId, Bytes), BTreeSet<u64>>,
    prefixes: BTreeMap<(KeyspaceId, Bytes), BTreeSet<u64>>,
    /// Number of distinct prefixes of each length.
    prefix_lens: BTreeMap<(KeyspaceId, usize), usize>,
    other_ranges: BTreeMap<KeyspaceId, BTreeMap<u64, KeyRange>>,
}

#[derive(Clone, Debug)]
enum WatchTarget {
    Key(Bytes),
    Other,
    Prefix(Bytes),
}

impl WatchIndex {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.watchers.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.watchers.is_empty()
    }

    /// Adds `watcher`, replacing any with the same id.
    pub fn add(&mut self, watcher: u64, keyspace: KeyspaceId, range: &KeyRange) {
        self.remove(watcher);
        let target = match range {
            KeyRange::Key(key) => WatchTarget::Key(key.clone()),
            KeyRange::From(start) if start.is_empty() => WatchTarget::Prefix(start.clone()),
            KeyRange::Span(start, _) if *range == KeyRange::prefix(start.clone()) => {
                WatchTarget::Prefix(start.clone())
            }
            KeyRange::From(_) | KeyRange::Span(..) => WatchTarget::Other,
        };
        match &target {
            WatchTarget::Key(key) => {
                self.keys.entry((keyspace, key.clone())).or_default().insert(watcher);
            }
            WatchTarget::Other => {
                self.other_ranges.entry(keyspace).or_default().insert(watcher, range.clone());
            }
            WatchTarget::Prefix(prefix) => {
                let watchers = self.prefixes.entry((keyspace, prefix.clone())).or_default();
                if watchers.is_empty() {
                    *self.prefix_lens.entry((keyspace, prefix.len())).or_default() += 1;
                }
                watchers.insert(watcher);
            }
        }
        self.watchers.insert(watcher, (keyspace, target));
    }

    /// Removes `watcher`. Returns whether it was present.
    pub fn remove(&mut self, watcher: u64) -> bool {
        let Some((keyspace, target)) = self.watchers.remove(&watcher) else { return false };
        match target {
            WatchTarget::Key(key) => {
                remove_from(&mut self.keys, &(keyspace, key), watcher);
            }
            WatchTarget::Other => {
                if let Some(others) = self.other_ranges.get_mut(&keyspace) {
                    others.remove(&watcher);
                }
            }
            WatchTarget::Prefix(prefix) => {
                let len = (keyspace, prefix.len());
                if remove_from(&mut self.prefixes, &(keyspace, prefix), watcher)
                    && let Some(prefixes) = self.prefix_lens.get_mut(&len)
                {
                    *prefixes -= 1;
                    if *prefixes == 0 {
                        self.prefix_lens.remove(&len);
                    }
                }
            }
        }
        true
    }

    /// Returns each watcher of `key` once, in unspecified order.
    #[must_use]
    pub fn matching(&self, keyspace: KeyspaceId, key: &Bytes) -> Vec<u64> {
        let mut found = Vec::new();
        if let Some(watchers) = self.keys.get(&(keyspace, key.clone())) {
            found.extend(watchers);
        }
        let lens = self.prefix_lens.range((keyspace, 0)..=(keyspace, key.len()));
        for (_, len) in lens.map(|(entry_key, _)| entry_key) {
            let prefix = (keyspace, Bytes::from(&key[..*len]));
            if let Some(watchers) = self.prefixes.get(&prefix) {
                found.extend(watchers);
            }
        }
        for (watcher, range) in self.other_ranges.get(&keyspace).into_iter().flatten() {
            if range.contains(key) {
                found.push(*watcher);
            }
        }
        found
    }
}

/// Removes a watcher from its set. Returns whether that emptied the set.
fn remove_from(
    sets: &mut BTreeMap<(KeyspaceId, Bytes), BTreeSet<u64>>,
    entry_key: &(KeyspaceId, Bytes),
    watcher: u64,
) -> bool {
    let Some(set) = sets.get_mut(entry_key) else { return false };
    set.remove(&watcher);
    let empty = set.is_empty();
    if empty {
        sets.remove(entry_key);
    }
    empty
}
