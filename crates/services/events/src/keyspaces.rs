//! The keyspace of each app.

mod generation;
mod reserve;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use synod_controller::list;
use synod_keyspace::Error as Refused;
use synod_store::{Error, KeyRange, KeyspaceId, Op, Put, SYNOD, Store, ValueChange};
use tokio::sync::watch;

/// How much an app's keys may take in memory. When they do, its programs are refused, and Synod itself goes on.
const QUOTA_BYTES: u64 = 256 << 20;

/// How much of that programs may fill, and dead letters. The rest is for how far subscriptions and schedules are: an app
/// that is full goes on, and nothing is delivered twice.
const ADMISSION_LIMIT: u64 = QUOTA_BYTES / 16 * 15;

/// Bounds on the writes admitted between two checks of the size. Sagas grow without being admitted, and a small request
/// may store much more than its input.
const UNCHECKED_BYTES_MAX: u64 = 4 << 20;
const CHARGED_BYTES_MIN: u64 = 4 << 10;

/// Which apps have a keyspace stands at `events/<app>`, so that each daemon looks after what is due there.
const APPS_PREFIX: &str = "events/";

/// The keyspace of each app, which is made when it is first asked for.
#[derive(Clone)]
pub struct AppKeyspaces {
    store: Arc<dyn Store>,
    by_app: Arc<watch::Sender<BTreeMap<String, KeyspaceId>>>,
    /// How much may be written to each before its size is asked for again.
    budgets: Arc<Mutex<BTreeMap<KeyspaceId, u64>>>,
}

impl AppKeyspaces {
    #[must_use]
    pub fn new(store: Arc<dyn Store>) -> Self {
        Self { store, by_app: Arc::default(), budgets: Arc::default() }
    }

    /// The keyspace of `app`. The store is asked once.
    ///
    /// # Errors
    /// When the store can't make it now.
    pub async fn get_or_create(&self, app: &str) -> Result<KeyspaceId, Error> {
        let cached = self.by_app.borrow().get(app).copied();
        if let Some(id) = cached {
            return Ok(id);
        }
        self.open(app).await
    }

    /// Learns which apps have one.
    ///
    /// # Errors
    /// When the store can't be asked, or can't make one.
    pub(crate) async fn load_all(&self) -> Result<(), Error> {
        let listing = list(&*self.store, SYNOD, &[KeyRange::prefix(APPS_PREFIX)]).await?;
        for kv in listing.kvs {
            let key = kv.key.to_text_lossy();
            self.get_or_create(key.strip_prefix(APPS_PREFIX).unwrap_or_default()).await?;
        }
        Ok(())
    }

    /// Refuses what a program wants to write when its app has no room for it.
    ///
    /// # Errors
    /// When it is full, or the store can't be asked.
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
            let error = Refused::QuotaExceeded { keyspace, used, quota: ADMISSION_LIMIT };
            return Err(Error::Rejected(error));
        }
        // Others may write at the same time, so it is asked again when half of it is used up.
        let mut budgets = self.budgets.lock().unwrap_or_else(PoisonError::into_inner);
        budgets.insert(keyspace, UNCHECKED_BYTES_MAX.min((ADMISSION_LIMIT - used - bytes) / 2));
        Ok(())
    }

    fn try_charge(&self, keyspace: KeyspaceId, bytes: u64) -> bool {
        let mut budgets = self.budgets.lock().unwrap_or_else(PoisonError::into_inner);
        let remaining = budgets.get(&keyspace).and_then(|remaining| remaining.checked_sub(bytes));
        remaining.is_some_and(|remaining| budgets.insert(keyspace, remaining).is_some())
    }

    /// The keyspaces that somebody has asked for, by their apps.
    #[must_use]
    pub fn opened(&self) -> BTreeMap<String, KeyspaceId> {
        self.by_app.borrow().clone()
    }

    /// Whether programs will soon be refused for want of room.
    ///
    /// # Errors
    /// When the store can't be asked.
    pub async fn is_nearly_full(&self, keyspace: KeyspaceId) -> Result<bool, Error> {
        Ok(self.store.stats(keyspace).await?.live_bytes >= ADMISSION_LIMIT / 10 * 9)
    }

    /// Those that somebody has asked for.
    pub(crate) fn subscribe(&self) -> watch::Receiver<BTreeMap<String, KeyspaceId>> {
        self.by_app.subscribe()
    }
}

/// How many bytes a write adds.
fn bytes_added(op: &Op) -> usize {
    match op {
        Op::Put(Put { key, value: ValueChange::Set(value), .. }) => key.len() + value.len(),
        _ => 0,
    }
}

/// Whether an app has room for dead letters.
pub(crate) async fn has_free_space(store: &dyn Store, keyspace: KeyspaceId) -> Result<bool, Error> {
    Ok(store.stats(keyspace).await?.live_bytes < ADMISSION_LIMIT)
}
