//! The keyspace of each app.

mod generation;
mod reserve;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use synod_controller::{RangeWatcher, StoreBackoff, list};
use synod_keyspace::Error as KeyspaceError;
use synod_store::{Error, EventKind, KeyRange, KeyspaceId, Op, Put, SYNOD, Store, ValueChange};
use tokio::sync::watch;

/// The memory quota of an app's keys. When it is reached, the app's writes are rejected and Synod
/// keeps working.
const QUOTA_BYTES: u64 = 256 << 20;

/// The part of the quota available to the app's writes and dead letters. The rest is reserved for
/// the progress of subscriptions and schedules, so that a full app keeps running without duplicate
/// deliveries.
const ADMISSION_LIMIT: u64 = QUOTA_BYTES / 16 * 15;

/// The most bytes admitted between two checks of the keyspace's size. Checks must recur, because
/// running sagas grow without passing admission.
const UNCHECKED_BYTES_MAX: u64 = 4 << 20;
/// The minimum charge per write, because a small request may store much more than its input.
const CHARGED_BYTES_MIN: u64 = 4 << 10;

/// `events/<app>` exists for each app that has a keyspace, so that every daemon finds the work that
/// is due there.
const APPS_PREFIX: &str = "events/";

/// Maps apps to their keyspaces, which are created on first use.
#[derive(Clone)]
pub struct AppKeyspaces {
    store: Arc<dyn Store>,
    by_app: Arc<watch::Sender<BTreeMap<String, KeyspaceId>>>,
    /// The bytes that may be written to each keyspace before its size is checked again.
    budgets: Arc<Mutex<BTreeMap<KeyspaceId, u64>>>,
}

impl AppKeyspaces {
    #[must_use]
    pub fn new(store: Arc<dyn Store>) -> Self {
        Self { store, by_app: Arc::default(), budgets: Arc::default() }
    }

    /// Returns the keyspace of `app`, from the cache if possible.
    ///
    /// # Errors
    /// Fails if the store cannot create the keyspace.
    pub async fn get_or_create(&self, app: &str) -> Result<KeyspaceId, Error> {
        let cached = self.by_app.borrow().get(app).copied();
        if let Some(id) = cached {
            return Ok(id);
        }
        self.open(app).await
    }

    /// Opens the keyspaces of all apps that have one.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub(crate) async fn load_all(&self) -> Result<(), Error> {
        let listing = list(&*self.store, SYNOD, &[KeyRange::prefix(APPS_PREFIX)]).await?;
        for kv in listing.kvs {
            let key = kv.key.to_text_lossy();
            self.get_or_create(key.strip_prefix(APPS_PREFIX).unwrap_or_default()).await?;
        }
        Ok(())
    }

    /// Opens the keyspaces that other servers create or reset. Never returns.
    pub(crate) async fn follow(self) {
        let range = KeyRange::prefix(APPS_PREFIX);
        let mut watcher = RangeWatcher::new(Arc::clone(&self.store), SYNOD, [range]);
        loop {
            let update = watcher.next().await;
            let puts = update.changes().filter(|(kind, _)| *kind == EventKind::Put);
            let keys: Vec<_> = puts.map(|(_, kv)| kv.key.to_text_lossy()).collect();
            for key in keys {
                let mut backoff = StoreBackoff::default();
                while self.open(&key[APPS_PREFIX.len()..]).await.is_err() {
                    backoff.wait().await;
                }
            }
        }
    }

    /// Checks that an app's write fits into its quota.
    ///
    /// # Errors
    /// Fails if the keyspace is full or the store fails.
    pub async fn admit<'a>(
        &self,
        keyspace: KeyspaceId,
        ops: impl IntoIterator<Item = &'a Op>,
    ) -> Result<(), Error> {
        let bytes: usize = ops.into_iter().map(bytes_added).sum();
        let bytes = bytes as u64;
        if bytes == 0 || self.try_charge(keyspace, bytes.max(CHARGED_BYTES_MIN)) {
            return Ok(());
        }
        let used = self.store.stats(keyspace).await?.live_bytes;
        if used + bytes > ADMISSION_LIMIT {
            let error = KeyspaceError::QuotaExceeded { keyspace, used, quota: ADMISSION_LIMIT };
            return Err(Error::Rejected(error));
        }
        // Other writers may use the free space too, so check again after half of it.
        let mut budgets = self.budgets.lock().unwrap_or_else(PoisonError::into_inner);
        budgets.insert(keyspace, UNCHECKED_BYTES_MAX.min((ADMISSION_LIMIT - used - bytes) / 2));
        Ok(())
    }

    fn try_charge(&self, keyspace: KeyspaceId, bytes: u64) -> bool {
        let mut budgets = self.budgets.lock().unwrap_or_else(PoisonError::into_inner);
        let remaining = budgets.get(&keyspace).and_then(|remaining| remaining.checked_sub(bytes));
        remaining.is_some_and(|remaining| budgets.insert(keyspace, remaining).is_some())
    }

    /// Returns the keyspaces opened so far, by app.
    #[must_use]
    pub fn opened(&self) -> BTreeMap<String, KeyspaceId> {
        self.by_app.borrow().clone()
    }

    /// Returns whether the keyspace has reached 90% of the admission limit.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn is_nearly_full(&self, keyspace: KeyspaceId) -> Result<bool, Error> {
        Ok(self.store.stats(keyspace).await?.live_bytes >= ADMISSION_LIMIT / 10 * 9)
    }

    /// Subscribes to the set of opened keyspaces.
    pub(crate) fn subscribe(&self) -> watch::Receiver<BTreeMap<String, KeyspaceId>> {
        self.by_app.subscribe()
    }
}

fn bytes_added(op: &Op) -> usize {
    match op {
        Op::Put(Put { key, value: ValueChange::Set(value), .. }) => key.len() + value.len(),
        _ => 0,
    }
}

/// Returns whether the keyspace has space for dead letters.
pub(crate) async fn has_free_space(store: &dyn Store, keyspace: KeyspaceId) -> Result<bool, Error> {
    Ok(store.stats(keyspace).await?.live_bytes < ADMISSION_LIMIT)
}
