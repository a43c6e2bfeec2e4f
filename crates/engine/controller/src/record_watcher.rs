//! An in-memory cache of the records of one type, kept current by a watch.

use std::collections::BTreeMap;
use std::sync::Arc;

use synod_store::{Error, EventKind, KeyRange, KeyValue, Revision, SYNOD, Store};
use tokio::sync::watch;

use crate::{CorruptValueError, RangeUpdate, RangeWatcher, VersionedRecord};

/// All cached records at one revision.
pub type RecordSnapshot<R> = Arc<BTreeMap<<R as VersionedRecord>::Key, R>>;

/// Caches the records of one type in the keyspace `synod`. Call [`RecordWatcher::next`] to keep it
/// current.
pub struct RecordWatcher<R: VersionedRecord> {
    watcher: RangeWatcher,
    filter: KeyFilter<R>,
    entries: BTreeMap<R::Key, R>,
    corrupt: BTreeMap<String, CorruptValueError>,
    revision: Revision,
}

/// Selects the keys to cache.
type KeyFilter<R> = Box<dyn Fn(&<R as VersionedRecord>::Key) -> bool + Send + Sync>;

/// One update of a [`RecordWatcher`].
#[derive(Clone, Debug)]
pub struct RecordChanges<R: VersionedRecord> {
    /// The revision that the cache now reflects.
    pub revision: Revision,
    /// The changes, oldest first. Empty if only corrupt values changed, or the changes cancelled
    /// out.
    pub changes: Vec<RecordChange<R>>,
}

#[derive(Clone, Debug)]
pub enum RecordChange<R: VersionedRecord> {
    /// The record was created or rewritten.
    Put(R::Key, R),
    /// The record was deleted or became corrupt.
    Remove(R::Key),
}

impl<R: VersionedRecord> RecordWatcher<R> {
    /// Loads and watches the keys in `range` that pass `filter`.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn start(
        store: Arc<dyn Store>,
        range: KeyRange,
        filter: impl Fn(&R::Key) -> bool + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        let mut this = Self {
            watcher: RangeWatcher::new(store, SYNOD, [range]),
            filter: Box::new(filter),
            entries: BTreeMap::new(),
            corrupt: BTreeMap::new(),
            revision: Revision::ZERO,
        };
        let snapshot = this.watcher.try_next().await?;
        this.apply(&snapshot);
        Ok(this)
    }

    #[must_use]
    pub fn entries(&self) -> &BTreeMap<R::Key, R> {
        &self.entries
    }

    /// Returns the errors of the values that failed to decode, ordered by key. These keys are not
    /// in the cache.
    pub fn corrupt(&self) -> impl Iterator<Item = &CorruptValueError> {
        self.corrupt.values()
    }

    /// Returns the revision that the cache reflects.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Sends a snapshot to `readers` after each update. Never returns.
    pub async fn publish(mut self, readers: watch::Sender<RecordSnapshot<R>>) {
        loop {
            self.next().await;
            readers.send_replace(Arc::new(self.entries.clone()));
        }
    }

    /// Waits for the next changes, applies them and returns them. Retries store failures like
    /// [`RangeWatcher::next`].
    ///
    /// Cancel safety: if the future is dropped, no change is lost or partly applied.
    pub async fn next(&mut self) -> RecordChanges<R> {
        loop {
            let update = self.watcher.next().await;
            if let Some(changes) = self.apply(&update) {
                return changes;
            }
        }
    }

    /// Applies an update to the cache. Returns `None` if it affects no watched key.
    fn apply(&mut self, update: &RangeUpdate) -> Option<RecordChanges<R>> {
        let (mut before, mut since) = (BTreeMap::new(), Revision::ZERO);
        if update.is_snapshot() {
            before = std::mem::take(&mut self.entries);
            self.corrupt.clear();
            // Changes are detected by revision, so records need not be comparable. A store that is
            // behind the cache was restored, and then every record counts as changed.
            if self.revision <= update.revision() {
                since = self.revision;
            }
        }
        // Report a snapshot even if nothing changed, because a caller may be waiting for its
        // revision.
        let mut should_report = update.is_snapshot();
        let mut written = Vec::new();
        for (kind, kv) in update.changes() {
            let Some(change) = self.apply_event(kind, kv) else { continue };
            should_report = true;
            written.extend(change.filter(|_| kv.mod_revision > since));
        }
        let removed = before.into_keys().filter(|key| !self.entries.contains_key(key));
        let mut changes: Vec<_> = removed.map(RecordChange::Remove).collect();
        changes.extend(written);
        self.revision = update.revision();
        should_report.then_some(RecordChanges { revision: self.revision, changes })
    }

    /// Applies one event. Returns `None` if the key is filtered out, and `Some(None)` if the cached
    /// records are unchanged.
    fn apply_event(&mut self, kind: EventKind, kv: &KeyValue) -> Option<Option<RecordChange<R>>> {
        let text = kv.key.to_text_lossy();
        let key = R::parse_key(&text);
        if key.as_ref().is_some_and(|key| !(self.filter)(key)) {
            return None;
        }
        self.corrupt.remove(&text);
        if kind == EventKind::Put {
            match R::from_key_value(kv) {
                Ok((key, record)) => {
                    self.entries.insert(key.clone(), record.clone());
                    return Some(Some(RecordChange::Put(key, record)));
                }
                Err(corrupt) => {
                    tracing::warn!(%corrupt, "skipping a corrupt value");
                    self.corrupt.insert(text, corrupt);
                }
            }
        }
        Some(key.filter(|key| self.entries.remove(key).is_some()).map(RecordChange::Remove))
    }
}
