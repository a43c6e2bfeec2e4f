//! Wakes the queries that wait for a store key or a prefix.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use synod_store::Bytes;
use tokio::sync::watch;

/// The channel of each watched key or prefix, and its number of watches.
type Channels = BTreeMap<Bytes, (watch::Sender<()>, usize)>;

#[derive(Default)]
pub(crate) struct KvWaiters {
    keys: Arc<Mutex<Channels>>,
    prefixes: Arc<Mutex<Channels>>,
}

impl KvWaiters {
    pub(crate) fn watch_key(&self, key: Bytes) -> KvWatch {
        KvWatch::new(&self.keys, key)
    }

    pub(crate) fn watch_prefix(&self, prefix: Bytes) -> KvWatch {
        KvWatch::new(&self.prefixes, prefix)
    }

    pub(crate) fn wake(&self, key: &[u8]) {
        let (keys, prefixes) = (self.keys.lock(), self.prefixes.lock());
        let enclosing = (0..=key.len()).filter_map(|len| prefixes.get(&key[..len]));
        for (sender, _) in enclosing.chain(keys.get(key)) {
            sender.send_replace(());
        }
    }

    pub(crate) fn wake_all(&self) {
        for (sender, _) in self.keys.lock().values().chain(self.prefixes.lock().values()) {
            sender.send_replace(());
        }
    }
}

/// A subscription to the changes of one result.
pub struct KvWatch {
    changes: watch::Receiver<()>,
    key: Bytes,
    channels: Arc<Mutex<Channels>>,
}

impl KvWatch {
    fn new(channels: &Arc<Mutex<Channels>>, key: Bytes) -> Self {
        let mut locked = channels.lock();
        let (sender, count) = locked.entry(key.clone()).or_default();
        *count += 1;
        Self { changes: sender.subscribe(), key, channels: channels.clone() }
    }

    /// Waits for a change since the watch was created or this last returned. Cancel safe.
    pub async fn changed(&mut self) {
        // The sender lives as long as any of its watches.
        _ = self.changes.changed().await;
    }
}

impl Drop for KvWatch {
    fn drop(&mut self) {
        let mut channels = self.channels.lock();
        match channels.get_mut(&self.key) {
            Some((_, count)) if *count > 1 => *count -= 1,
            _ => _ = channels.remove(&self.key),
        }
    }
}
