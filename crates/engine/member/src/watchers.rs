//! The watches that are open, for operators to look at.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use synod_store::{Error, KeyRange, WatchBatch, WatchRequest, Watched};
use tokio::sync::mpsc::{Sender, WeakSender};

/// Clones are the same.
#[derive(Clone, Default)]
pub(crate) struct Watchers(Arc<Mutex<Open>>);

#[derive(Default)]
struct Open {
    by_number: BTreeMap<u64, (WatchRequest, WeakSender<Result<WatchBatch, Error>>)>,
    next: u64,
}

/// A watch is listed until this is dropped.
pub(crate) struct Listed {
    watchers: Watchers,
    number: u64,
}

impl Watchers {
    pub(crate) fn list(
        &self,
        request: WatchRequest,
        watcher: &Sender<Result<WatchBatch, Error>>,
    ) -> Listed {
        let mut open = self.lock();
        let number = open.next;
        open.next += 1;
        open.by_number.insert(number, (request, watcher.downgrade()));
        Listed { watchers: self.clone(), number }
    }

    /// By keyspace and first key.
    pub(crate) fn read(&self) -> Vec<Watched> {
        let mut all = BTreeMap::new();
        for (WatchRequest { keyspace, range, .. }, watcher) in self.lock().by_number.values() {
            let Some(watcher) = watcher.upgrade() else { continue };
            let bounds = match range.clone() {
                KeyRange::From(first) => (first, None),
                KeyRange::Key(key) => (key.clone(), Some(key)),
                KeyRange::Span(first, end) => (first, Some(end)),
            };
            let new =
                || Watched { keyspace: *keyspace, range: range.clone(), watchers: 0, slow: 0 };
            let watched = all.entry((*keyspace, bounds)).or_insert_with(new);
            watched.watchers += 1;
            watched.slow += usize::from(watcher.capacity() == 0);
        }
        all.into_values().collect()
    }

    fn lock(&self) -> MutexGuard<'_, Open> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Listed {
    fn drop(&mut self) {
        self.watchers.lock().by_number.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use synod_store::{Revision, SYNOD};
    use tokio::sync::mpsc;

    use super::*;

    #[test]
    fn watches_of_the_same_keys_are_counted_together_until_they_end() {
        let watchers = Watchers::default();
        let request = WatchRequest { keyspace: SYNOD, range: KeyRange::prefix("a/"), from: None };
        let ((quick, _read), (slow, _unread)) = (mpsc::channel(1), mpsc::channel(1));
        let _quick = watchers.list(request.clone(), &quick);
        let listed = watchers.list(request, &slow);
        slow.try_send(Ok(WatchBatch { events: Vec::new(), revision: Revision::ZERO })).unwrap();
        let counts = || Vec::from_iter(watchers.read().iter().map(|one| (one.watchers, one.slow)));
        assert_eq!(counts(), [(2, 1)]);
        drop(listed);
        assert_eq!(counts(), [(1, 0)]);
    }
}
