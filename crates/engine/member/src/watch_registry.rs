//! Lists a member's open watches for operators.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use synod_store::{Error, KeyRange, WatchBatch, WatchRequest, WatchedRange};
use tokio::sync::mpsc::{Sender, WeakSender};

/// The open watches. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct WatchRegistry(Arc<Mutex<OpenWatches>>);

#[derive(Default)]
struct OpenWatches {
    by_id: BTreeMap<u64, (WatchRequest, WeakSender<Result<WatchBatch, Error>>)>,
    next_id: u64,
}

/// Removes a watch from the registry when it is dropped.
pub(crate) struct WatchRegistration {
    registry: WatchRegistry,
    id: u64,
}

impl WatchRegistry {
    pub(crate) fn register(
        &self,
        request: WatchRequest,
        watcher: &Sender<Result<WatchBatch, Error>>,
    ) -> WatchRegistration {
        let mut open = self.lock();
        let id = open.next_id;
        open.next_id += 1;
        open.by_id.insert(id, (request, watcher.downgrade()));
        WatchRegistration { registry: self.clone(), id }
    }

    /// Returns the watch counts per key range, sorted by keyspace and first key.
    pub(crate) fn read(&self) -> Vec<WatchedRange> {
        let mut by_range = BTreeMap::new();
        for (WatchRequest { keyspace, range, .. }, watcher) in self.lock().by_id.values() {
            let Some(watcher) = watcher.upgrade() else { continue };
            let bounds = match range.clone() {
                KeyRange::From(first) => (first, None),
                KeyRange::Key(key) => (key.clone(), Some(key)),
                KeyRange::Span(first, end) => (first, Some(end)),
            };
            let empty_group =
                || WatchedRange { keyspace: *keyspace, range: range.clone(), watchers: 0, slow: 0 };
            let watched = by_range.entry((*keyspace, bounds)).or_insert_with(empty_group);
            watched.watchers += 1;
            watched.slow += usize::from(watcher.capacity() == 0);
        }
        by_range.into_values().collect()
    }

    fn lock(&self) -> MutexGuard<'_, OpenWatches> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for WatchRegistration {
    fn drop(&mut self) {
        self.registry.lock().by_id.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use synod_store::{Revision, SYNOD};
    use tokio::sync::mpsc;

    use super::*;

    #[test]
    fn groups_open_watches_by_range() {
        let registry = WatchRegistry::default();
        let request = WatchRequest { keyspace: SYNOD, range: KeyRange::prefix("a/"), from: None };
        let ((quick, _read), (slow, _unread)) = (mpsc::channel(1), mpsc::channel(1));
        let _quick = registry.register(request.clone(), &quick);
        let registration = registry.register(request, &slow);
        slow.try_send(Ok(WatchBatch { events: Vec::new(), revision: Revision::ZERO })).unwrap();
        let counts =
            || Vec::from_iter(registry.read().iter().map(|group| (group.watchers, group.slow)));
        assert_eq!(counts(), [(2, 1)]);
        drop(registration);
        assert_eq!(counts(), [(1, 0)]);
    }
}
