//! The cached keys, their recent history and the open watches.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use synod_controller::RangeUpdate;
use synod_store::{
    Bytes, Error, Event, EventKind, KeyRange, KeyValue, RangeResponse, Revision, Watch, WatchBatch,
};
use tokio::sync::mpsc;

/// The history only has to cover the time between a client's read and its watch.
const HISTORY_BYTES_MAX: u64 = 2 << 20;
/// A watch with this many unread batches ends, and its client reads the keys again.
const WATCH_BATCHES_MAX: usize = 4096;

#[derive(Default)]
pub(crate) struct CacheContents {
    revision: Revision,
    entries: BTreeMap<Bytes, Arc<KeyValue>>,
    /// Holds all events from the revision `history_start` on.
    history: VecDeque<Arc<Event>>,
    history_start: Revision,
    history_bytes: u64,
    watches: Vec<OpenWatch>,
}

struct OpenWatch {
    range: KeyRange,
    from: Revision,
    sender: mpsc::Sender<Result<WatchBatch, Error>>,
}

impl CacheContents {
    pub(crate) fn apply(&mut self, update: RangeUpdate) {
        let revision = update.revision();
        if update.is_snapshot() {
            // The changes before a snapshot are unknown.
            self.watches.iter().for_each(|watch| watch.end(revision));
            *self = Self { history_start: revision.next(), ..Self::default() };
        }
        self.revision = revision;
        for (kind, kv) in update.changes() {
            match kind {
                EventKind::Delete => self.entries.remove(&kv.key),
                EventKind::Put => self.entries.insert(kv.key.clone(), Arc::clone(kv)),
            };
        }
        if let RangeUpdate::Delta(batch) = update {
            self.watches.retain(|watch| watch.send(&batch.events, revision));
            self.extend_history(batch.events);
        }
    }

    fn extend_history(&mut self, events: Vec<Arc<Event>>) {
        self.history_bytes += events.iter().map(|event| event.kv.weight()).sum::<u64>();
        self.history.extend(events);
        while self.history_bytes > HISTORY_BYTES_MAX
            && let Some(oldest) = self.history.pop_front()
        {
            self.history_bytes -= oldest.kv.weight();
            self.history_start = oldest.kv.mod_revision.next();
        }
    }

    pub(crate) fn range(&self, range: &KeyRange) -> RangeResponse {
        let (KeyRange::From(start) | KeyRange::Key(start) | KeyRange::Span(start, _)) = range;
        let entries = self.entries.range(start.clone()..).map(|(_, kv)| kv);
        let kvs: Vec<_> = entries.take_while(|kv| range.contains(&kv.key)).cloned().collect();
        RangeResponse { count: kvs.len(), kvs, more: false, revision: self.revision }
    }

    pub(crate) fn watch(
        &mut self,
        range: KeyRange,
        from: Option<Revision>,
    ) -> Result<Watch, Error> {
        let from = from.unwrap_or(self.revision.next());
        if from < self.history_start {
            return Err(compacted(from, self.history_start));
        }
        let (sender, batches) = mpsc::channel(WATCH_BATCHES_MAX);
        let watch = OpenWatch { range, from, sender };
        watch.send(self.history.make_contiguous(), self.revision);
        self.watches.push(watch);
        Ok(Watch::new(batches, from))
    }
}

impl OpenWatch {
    /// Sends the matching events, and returns whether the watch is still open.
    fn send(&self, events: &[Arc<Event>], revision: Revision) -> bool {
        // The channel's last slot is reserved for the error.
        if self.sender.capacity() <= 1 {
            self.end(revision);
            return false;
        }
        let matches = |kv: &KeyValue| kv.mod_revision >= self.from && self.range.contains(&kv.key);
        let events: Vec<_> = events.iter().filter(|event| matches(&event.kv)).cloned().collect();
        if events.is_empty() {
            return !self.sender.is_closed();
        }
        self.sender.try_send(Ok(WatchBatch { events, revision })).is_ok()
    }

    fn end(&self, revision: Revision) {
        let _ = self.sender.try_send(Err(compacted(self.from, revision)));
    }
}

fn compacted(requested: Revision, oldest: Revision) -> Error {
    synod_keyspace::Error::Compacted { requested, compacted: oldest }.into()
}

#[cfg(test)]
mod tests {
    use synod_controller::RangeListing;

    use super::*;

    /// Sets `key` to a value of `size` bytes, or deletes it if that is 0.
    fn write(contents: &mut CacheContents, key: &str, size: u64) {
        let revision = contents.revision.next();
        let kv = Arc::new(KeyValue {
            key: key.into(),
            value: vec![0; usize::try_from(size).unwrap()].into(),
            create_revision: Revision::new(size.min(1)),
            mod_revision: revision,
            version: size.min(1),
            lease: None,
        });
        let events = vec![Arc::new(Event { index: Default::default(), kv, prev: None })];
        contents.apply(RangeUpdate::Delta(WatchBatch { events, revision }));
    }

    /// Returns the revisions that `watch` delivers before it tells its client to read again.
    async fn revisions(mut watch: Watch) -> Vec<u64> {
        let mut seen = Vec::new();
        loop {
            match watch.next().await {
                Ok(batch) => {
                    seen.extend(batch.events.iter().map(|event| event.kv.mod_revision.get()));
                }
                Err(Error::Rejected(synod_keyspace::Error::Compacted { .. })) => return seen,
                Err(error) => panic!("{error}"),
            }
        }
    }

    #[tokio::test]
    async fn watch_replays_history_and_ends_at_snapshot() {
        let (mut contents, range) = (CacheContents::default(), KeyRange::prefix("b/"));
        for key in ["b/1", "a", "b/2", "c"] {
            write(&mut contents, key, 1);
        }
        let watch = contents.watch(range.clone(), Some(Revision::new(2))).unwrap();
        write(&mut contents, "b/1", 0);
        let keys: Vec<_> =
            contents.range(&range).kvs.iter().map(|kv| kv.key.to_text_lossy()).collect();
        assert_eq!(keys, ["b/2"]);

        let revision = Revision::new(9);
        contents.apply(RangeUpdate::Snapshot(RangeListing { kvs: Vec::new(), revision }));
        assert_eq!(revisions(watch).await, [3, 5]);
        assert_eq!(contents.range(&range).count, 0);
        assert!(contents.watch(range, Some(revision)).is_err());
    }

    #[tokio::test]
    async fn slow_watch_ends_without_gap() {
        let mut contents = CacheContents::default();
        let watch = contents.watch(KeyRange::all(), None).unwrap();
        (0..=WATCH_BATCHES_MAX).for_each(|_| write(&mut contents, "a", 1));
        assert_eq!(revisions(watch).await, Vec::from_iter(1..WATCH_BATCHES_MAX as u64));
    }

    #[test]
    fn refuses_watch_before_history() {
        let mut contents = CacheContents::default();
        (0..2).for_each(|_| write(&mut contents, "a", HISTORY_BYTES_MAX / 2));
        assert!(contents.watch(KeyRange::all(), Some(Revision::new(1))).is_err());
        assert!(contents.watch(KeyRange::all(), Some(Revision::new(2))).is_ok());
    }
}
