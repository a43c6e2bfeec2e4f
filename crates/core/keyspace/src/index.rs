//! The key index, which maps each key to its versions.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque, btree_map};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Bound;

use synod_base::{Bytes, Revision};

use crate::{KeyRange, KeyValue};

/// All readable versions of a keyspace's keys, plus any that are compacted but not yet trimmed.
///
/// A key with one version costs one 32-byte tree slot. The key's bytes are shared with the version.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyIndex {
    keys: BTreeMap<Bytes, KeyVersions>,
}

impl KeyIndex {
    /// Builds the index from keys in ascending order, in densely filled nodes.
    pub(crate) fn from_sorted(keys: Vec<(Bytes, KeyVersions)>) -> Self {
        Self { keys: keys.into_iter().collect() }
    }

    /// Returns the newest version of `key`, unless that is a tombstone.
    pub(crate) fn newest(&self, key: &[u8]) -> Option<&Arc<KeyValue>> {
        self.keys.get(key).map(|versions| &versions.newest).filter(|kv| !kv.is_tombstone())
    }

    pub(crate) fn versions(&self, key: &[u8]) -> Option<&KeyVersions> {
        self.keys.get(key)
    }

    /// Appends the version of `key` that `make` builds from the newest one, which may be a
    /// tombstone. The new version must have a higher revision. Returns it and its predecessor.
    pub(crate) fn write(
        &mut self,
        key: &Bytes,
        make: impl FnOnce(Option<&KeyValue>) -> KeyValue,
    ) -> (Arc<KeyValue>, Option<Arc<KeyValue>>) {
        match self.keys.entry(key.clone()) {
            btree_map::Entry::Occupied(mut entry) => {
                let versions = entry.get_mut();
                let kv = Arc::new(make(Some(&versions.newest)));
                let prev = Arc::clone(&versions.newest);
                versions.push(Arc::clone(&kv));
                (kv, Some(prev))
            }
            btree_map::Entry::Vacant(entry) => {
                let kv = Arc::new(make(None));
                entry.insert(KeyVersions::new(Arc::clone(&kv)));
                (kv, None)
            }
        }
    }

    /// Removes the versions of `key` older than `revision`, and the one at `revision` if it is a
    /// tombstone.
    pub(crate) fn trim(&mut self, key: &[u8], revision: Revision) {
        if let Some(versions) = self.keys.get_mut(key)
            && versions.trim(revision)
        {
            self.keys.remove(key);
        }
    }

    /// Returns the keys in `range` with their versions, in key order.
    pub(crate) fn range<'a>(
        &'a self,
        range: &'a KeyRange,
    ) -> impl Iterator<Item = (&'a Bytes, &'a KeyVersions)> {
        self.range_after(range, None)
    }

    /// Like [`range`](Self::range), but resumes after the key `after`, if given.
    pub(crate) fn range_after<'a>(
        &'a self,
        range: &'a KeyRange,
        after: Option<&'a [u8]>,
    ) -> btree_map::Range<'a, Bytes, KeyVersions> {
        let (from, to) = range.bounds();
        self.keys.range::<[u8], _>((after.map_or(from, Bound::Excluded), to))
    }

    /// Returns all keys with their versions, in key order, resuming after the key `after` if given.
    pub(crate) fn iter_after<'a>(
        &'a self,
        after: Option<&'a [u8]>,
    ) -> impl Iterator<Item = (&'a Bytes, &'a KeyVersions)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.keys.range::<[u8], _>((from, Bound::Unbounded))
    }

    /// Returns the live keys in `range`, in key order.
    pub(crate) fn live<'a>(
        &'a self,
        range: &'a KeyRange,
    ) -> impl Iterator<Item = &'a Arc<KeyValue>> {
        self.range(range).map(|(_, versions)| &versions.newest).filter(|kv| !kv.is_tombstone())
    }
}

/// The versions of one key, oldest first. Never empty.
#[derive(Clone, Debug)]
pub(crate) struct KeyVersions {
    newest: Arc<KeyValue>,
    /// Boxed because most keys have one version. A deque because compaction takes from the front
    /// while writes add at the back.
    #[expect(clippy::box_collection, reason = "keeps the common single version at 16 bytes")]
    older: Option<Box<VecDeque<Arc<KeyValue>>>>,
}

impl KeyVersions {
    pub(crate) fn new(kv: Arc<KeyValue>) -> Self {
        Self { newest: kv, older: None }
    }

    pub(crate) fn newest(&self) -> &Arc<KeyValue> {
        &self.newest
    }

    pub(crate) fn push(&mut self, kv: Arc<KeyValue>) {
        debug_assert!(kv.mod_revision > self.newest.mod_revision, "revisions of a key increase");
        let superseded = core::mem::replace(&mut self.newest, kv);
        self.older.get_or_insert_default().push_back(superseded);
    }

    /// Returns the version visible at `revision`, which may be a tombstone.
    pub(crate) fn at(&self, revision: Revision) -> Option<&Arc<KeyValue>> {
        if self.newest.mod_revision <= revision {
            return Some(&self.newest);
        }
        let older = self.older.as_deref()?;
        let visible = older.partition_point(|kv| kv.mod_revision <= revision);
        visible.checked_sub(1).map(|last| &older[last])
    }

    /// Returns all versions, oldest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<KeyValue>> {
        self.older.iter().flat_map(|older| older.iter()).chain(core::iter::once(&self.newest))
    }

    /// Removes the versions that are obsolete at `revision`. Returns whether the whole key can be
    /// removed.
    fn trim(&mut self, revision: Revision) -> bool {
        let is_obsolete = |kv: &KeyValue| {
            kv.mod_revision < revision || (kv.mod_revision == revision && kv.is_tombstone())
        };
        if let Some(older) = self.older.as_deref_mut() {
            while older.front().is_some_and(|kv| is_obsolete(kv)) {
                older.pop_front();
            }
            if older.is_empty() {
                self.older = None;
            }
        }
        self.older.is_none() && self.newest.mod_revision == revision && is_obsolete(&self.newest)
    }
}
