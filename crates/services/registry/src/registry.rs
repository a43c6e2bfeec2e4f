//! Reads, writes and watches registrations.

use std::sync::Arc;
use std::time::Duration;

use synod_controller::{CorruptValueError, RangeWatcher, RecordWatcher, VersionedRecord, list};
use synod_store::{
    BoxFuture, Compare, CompareOp, DeleteRange, KeyCheck, KeyRange, KeyValue, LeaseChange, LeaseId,
    Op, Put, Revision, SYNOD, Store, Txn, TxnResponse,
};

use crate::keys::registration_path;
use crate::{Error, InstanceHealth, Registration, RegistrationKey, RegistryFilter};

/// The registrations in the store. Cheap to clone.
#[derive(Clone)]
pub struct Registry {
    store: Arc<dyn Store>,
}

/// The registrations that match a filter, as of a revision.
#[derive(Clone, Debug)]
pub struct RegistryListing {
    /// The revision of the read. Pass it to the next [`Registry::changed_since`].
    pub revision: Revision,
    /// Sorted by app, service and instance.
    pub registrations: Vec<Registration>,
    /// Corrupt values, which `registrations` omits.
    pub corrupt: Vec<CorruptValueError>,
}

impl Registry {
    #[must_use]
    pub fn new(store: Arc<dyn Store>) -> Self {
        Self { store }
    }

    /// Creates or replaces a registration, which expires with `lease`.
    ///
    /// # Errors
    /// Fails if a name is invalid, the lease has expired, or the store fails.
    pub async fn register(
        &self,
        lease: LeaseId,
        registration: &Registration,
    ) -> Result<Revision, Error> {
        let path = registration_path(&registration.key())?;
        let put = Put::new(SYNOD, path, registration.encode()).with_lease(lease);
        let response = self.store.txn(Txn::new(vec![Op::Put(put)])).await?;
        Ok(commit_revision(&response).expect("a put changes its keyspace"))
    }

    /// Changes the health of a registration and keeps its lease. Never recreates a deleted
    /// registration.
    ///
    /// Returns the revision from which readers see that health, which is an older one if nothing
    /// changed.
    ///
    /// # Errors
    /// Fails if the registration is missing or corrupt, a name is invalid, or the store fails.
    pub async fn set_health(
        &self,
        app: &str,
        service: &str,
        instance: &str,
        health: InstanceHealth,
    ) -> Result<Revision, Error> {
        let key = RegistrationKey::new(app, service, instance);
        let range = KeyRange::key(registration_path(&key)?);
        loop {
            let found = list(&*self.store, SYNOD, std::slice::from_ref(&range)).await?;
            let Some(kv) = found.kvs.first() else { return Err(Error::NotRegistered(key)) };
            let (_, mut registration) = Registration::from_key_value(kv)?;
            if registration.health == health {
                return Ok(kv.mod_revision);
            }
            registration.health = health;
            let response = self.store.txn(rewrite(kv, &registration)).await?;
            if let Some(revision) = commit_revision(&response) {
                return Ok(revision);
            }
            // A concurrent write came first, so read again.
        }
    }

    /// Removes a registration. Returns `None` if there was none.
    ///
    /// # Errors
    /// Fails if a name is invalid or the store fails.
    pub async fn deregister(
        &self,
        app: &str,
        service: &str,
        instance: &str,
    ) -> Result<Option<Revision>, Error> {
        let path = registration_path(&RegistrationKey::new(app, service, instance))?;
        let delete = DeleteRange::new(SYNOD, KeyRange::key(path));
        let response = self.store.txn(Txn::new(vec![Op::Delete(delete)])).await?;
        Ok(commit_revision(&response))
    }

    /// Lists the matching registrations.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub fn list<'a>(
        &'a self,
        filter: &'a RegistryFilter,
    ) -> BoxFuture<'a, Result<RegistryListing, Error>> {
        Box::pin(async move {
            let found = list(&*self.store, SYNOD, &[filter.range()]).await?;
            let mut corrupt = Vec::new();
            let kvs = found.kvs.iter().filter(|kv| key_matches(filter, kv));
            let read = decode_all::<Registration>(kvs, &mut corrupt);
            let mut registrations: Vec<_> = read.map(|(_, registration)| registration).collect();
            // The store's order is bytewise over whole paths, where `a-b/…` comes before `a/…`.
            registrations.sort_by_cached_key(Registration::key);
            Ok(RegistryListing { revision: found.revision, registrations, corrupt })
        })
    }

    /// Lists the matching registrations once one has changed after `revision`, or `wait` has
    /// elapsed. This is a blocking query: start with [`Revision::ZERO`], which returns immediately,
    /// then pass the revision of each result.
    ///
    /// Also returns immediately for a compacted revision or a future one, as after a restore,
    /// because changes since then cannot be determined.
    ///
    /// Cancel safety: this method only reads.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub fn changed_since<'a>(
        &'a self,
        filter: &'a RegistryFilter,
        revision: Revision,
        wait: Duration,
    ) -> BoxFuture<'a, Result<RegistryListing, Error>> {
        Box::pin(async move {
            let listing = self.list(filter).await?;
            if revision == Revision::ZERO || revision > listing.revision {
                return Ok(listing);
            }
            match tokio::time::timeout(wait, self.wait_for_change(filter, revision)).await {
                // Nothing has changed, so the first listing is still current.
                Err(_elapsed) => Ok(listing),
                Ok(changed) => {
                    changed?;
                    self.list(filter).await
                }
            }
        })
    }

    /// Watches the matching registrations.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub fn watch<'a>(
        &'a self,
        filter: &'a RegistryFilter,
    ) -> BoxFuture<'a, Result<RecordWatcher<Registration>, Error>> {
        Box::pin(async move {
            let (range, filter) = (filter.range(), filter.clone());
            let is_match = move |key: &RegistrationKey| filter.matches(key);
            Ok(RecordWatcher::start(Arc::clone(&self.store), range, is_match).await?)
        })
    }

    /// Waits until a matching key has changed after `revision`, or that history is compacted.
    async fn wait_for_change(
        &self,
        filter: &RegistryFilter,
        revision: Revision,
    ) -> Result<(), Error> {
        let mut watcher = RangeWatcher::since(self.store.clone(), SYNOD, filter.range(), revision);
        loop {
            let update = watcher.try_next().await?;
            if update.is_snapshot() || update.changes().any(|(_, kv)| key_matches(filter, kv)) {
                return Ok(());
            }
        }
    }
}

/// Whether a key matches the filter. A malformed key always matches, so that it gets reported.
fn key_matches(filter: &RegistryFilter, kv: &KeyValue) -> bool {
    let key = Registration::parse_key(&kv.key.to_text_lossy());
    key.is_none_or(|key| filter.matches(&key))
}

/// Replaces the value of exactly this version of a key and keeps its lease.
fn rewrite(kv: &KeyValue, registration: &Registration) -> Txn {
    let put = Put::new(SYNOD, kv.key.clone(), registration.encode());
    let unchanged = Compare {
        keyspace: SYNOD,
        range: KeyRange::key(kv.key.clone()),
        check: KeyCheck::ModRevision(CompareOp::Equal, kv.mod_revision),
    };
    Txn::new(vec![Op::Put(Put { lease: LeaseChange::Keep, ..put })]).when(unchanged)
}

/// Returns the revision at which a transaction changed the registry's keyspace, if it did.
pub(crate) fn commit_revision(response: &TxnResponse) -> Option<Revision> {
    response.changed.iter().find(|(keyspace, _)| *keyspace == SYNOD).map(|(_, revision)| *revision)
}

/// Decodes values. Corrupt ones are logged and added to `corrupt`.
pub(crate) fn decode_all<'a, R: VersionedRecord>(
    kvs: impl IntoIterator<Item = &'a Arc<KeyValue>>,
    corrupt: &mut Vec<CorruptValueError>,
) -> impl Iterator<Item = (R::Key, R)> {
    kvs.into_iter().filter_map(|kv| {
        let read = R::from_key_value(kv)
            .inspect_err(|corrupt| tracing::warn!(%corrupt, "skipping a corrupt value"));
        read.map_err(|error| corrupt.push(error)).ok()
    })
}
