//! The records of one type, as a copy that stays current.

use std::collections::BTreeMap;
use std::sync::Arc;

use synod_store::{Error, EventKind, KeyRange, KeyValue, Revision, SYNOD, Store};
use tokio::sync::watch;

use crate::{CorruptValueError, RangeUpdate, RangeWatcher, VersionedRecord};

/// What readers of a copy see: all of it, as of one revision.
pub type RecordSnapshot<R> = Arc<BTreeMap<<R as VersionedRecord>::Key, R>>;

/// The records of one type in keyspace `synod`, as a copy that stays current. See [`RecordWatcher::next`].
pub struct RecordWatcher<R: VersionedRecord> {
    watcher: RangeWatcher,
    filter: KeyFilter<R>,
    entries: BTreeMap<R::Key, R>,
    corrupt: BTreeMap<String, CorruptValueError>,
    revision: Revision,
}

/// Which keys of the range belong to the copy.
type KeyFilter<R> = Box<dyn Fn(&<R as VersionedRecord>::Key) -> bool + Send + Sync>;

/// What one step of [`RecordWatcher`] brought.
#[derive(Clone, Debug)]
pub struct RecordChanges<R: VersionedRecord> {
    /// The copy is now as the store was at this revision.
    pub revision: Revision,
    /// What differs from before, oldest first. Empty when only unreadable values changed, or what
    /// changed was changed back.
    pub changes: Vec<RecordChange<R>>,
}

/// A difference between the copy before and after a step.
#[derive(Clone, Debug)]
pub enum RecordChange<R: VersionedRecord> {
    /// The record is new or was written again.
    Put(R::Key, R),
    /// The record is gone or can no longer be read.
    Remove(R::Key),
}

impl<R: VersionedRecord> RecordWatcher<R> {
    /// Reads `range`, and follows those keys of it that are `wanted`.
    ///
    /// # Errors
    /// When the store fails.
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

    /// The copy.
    #[must_use]
    pub fn entries(&self) -> &BTreeMap<R::Key, R> {
        &self.entries
    }

    /// What could not be read, by key. Such keys are absent from the copy.
    pub fn corrupt(&self) -> impl Iterator<Item = &CorruptValueError> {
        self.corrupt.values()
    }

    /// The revision that the copy is as of.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Gives `readers` each new state of the copy, for ever.
    pub async fn publish(mut self, readers: watch::Sender<RecordSnapshot<R>>) {
        loop {
            self.next().await;
            readers.send_replace(Arc::new(self.entries.clone()));
        }
    }

    /// Waits for the next change, brings the copy up to it, and says what it was. Outlasts a store
    /// that is away, as [`RangeWatcher::next`] does.
    ///
    /// Cancel safety: nothing is lost when the future is dropped; the copy is never half changed.
    pub async fn next(&mut self) -> RecordChanges<R> {
        loop {
            let update = self.watcher.next().await;
            if let Some(changes) = self.apply(&update) {
                return changes;
            }
        }
    }

    /// Brings the copy up to the news; `None` when they hold nothing that is wanted.
    fn apply(&mut self, update: &RangeUpdate) -> Option<RecordChanges<R>> {
        let (mut before, mut since) = (BTreeMap::new(), Revision::ZERO);
        if update.is_snapshot() {
            before = std::mem::take(&mut self.entries);
            self.corrupt.clear();
            // What was written since is told by its revision, so records need not be comparable. A
            // store that is behind the copy was restored: its revisions say nothing.
            if self.revision <= update.revision() {
                since = self.revision;
            }
        }
        // Told even when it all came out the same: someone may wait for the revision.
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

    /// Takes in one version of a key: what that changes, if it is wanted.
    fn apply_event(&mut self, kind: EventKind, kv: &KeyValue) -> Option<Option<RecordChange<R>>> {
        let text = kv.key.to_text_lossy();
        let key = R::parse_key(&text);
        if key.as_ref().is_some_and(|key| !(self.filter)(key)) {
            return None;
        }
        self.corrupt.remove(&text);
        if kind == EventKind::Put {
            match R::result(kv) {
                Ok((key, record)) => {
                    self.entries.insert(key.clone(), record.clone());
                    return Some(Some(RecordChange::Put(key, record)));
                }
                Err(corrupt) => {
                    tracing::warn!(%corrupt, "skipping a value");
                    self.corrupt.insert(text, corrupt);
                }
            }
        }
        Some(key.filter(|key| self.entries.remove(key).is_some()).map(RecordChange::Remove))
    }
}
