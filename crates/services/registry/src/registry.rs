//! Registrations in the store: written by agents, read by everyone.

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
    /// The store's revision when it was read; hand it to [`Registry::changed_since`] next time.
    pub revision: Revision,
    /// By app, service and instance.
    pub registrations: Vec<Registration>,
    /// Values that could not be read and are missing above.
    pub corrupt: Vec<CorruptValueError>,
}

impl Registry {
    #[must_use]
    pub fn new(store: Arc<dyn Store>) -> Self {
        Self { store }
    }

    /// Writes a registration, attached to its node's lease: it vanishes when the lease ends.
    /// One already there is replaced.
    ///
    /// # Errors
    /// When a name is bad, the lease is gone, or the store fails.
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

    /// Changes the health of a registration and nothing else; it stays on its lease.
    ///
    /// Returns the revision from which on readers see it, which is an older one when the health
    /// was that already. Never brings a vanished registration back.
    ///
    /// # Errors
    /// [`Error::NotRegistered`] when there is none, [`Error::Corrupt`] when it cannot be read;
    /// also when a name is bad or the store fails.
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
            let (_, mut registration) = Registration::result(kv)?;
            if registration.health == health {
                return Ok(kv.mod_revision);
            }
            registration.health = health;
            let response = self.store.txn(rewrite(kv, &registration)).await?;
            if let Some(revision) = commit_revision(&response) {
                return Ok(revision);
            }
            // Another writer was faster: look again at what it wrote.
        }
    }

    /// Removes a registration; `None` when there was none.
    ///
    /// # Errors
    /// When a name is bad or the store fails.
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

    /// The registrations that match now.
    ///
    /// # Errors
    /// When the store fails.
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

    /// The registrations that match, once anything about them changed after `revision`, or else
    /// when `wait` is over. This is a blocking query: start with [`Revision::ZERO`], which answers
    /// at once, and pass on the revision of each answer.
    ///
    /// A revision from the future, as after a restore, answers at once, and so does one whose
    /// history was compacted: whether something changed since can't be known then.
    ///
    /// Cancel safety: it only reads.
    ///
    /// # Errors
    /// When the store fails.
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
                // What was listed before the wait still stands.
                Err(_elapsed) => Ok(listing),
                Ok(changed) => {
                    changed?;
                    self.list(filter).await
                }
            }
        })
    }

    /// A copy of the matching registrations that stays current.
    ///
    /// # Errors
    /// When the store fails.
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

    /// Returns once the history after `revision` holds an event of the filter, or is gone.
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

/// Whether a key belongs to a filter. One that cannot be taken apart does: it is to be reported.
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

/// The revision at which a transaction changed our keyspace, if it did.
pub(crate) fn commit_revision(response: &TxnResponse) -> Option<Revision> {
    response.changed.iter().find(|(keyspace, _)| *keyspace == SYNOD).map(|(_, revision)| *revision)
}

/// Reads versions of keys, putting aside and reporting those that are not usable.
pub(crate) fn decode_all<'a, R: VersionedRecord>(
    kvs: impl IntoIterator<Item = &'a Arc<KeyValue>>,
    corrupt: &mut Vec<CorruptValueError>,
) -> impl Iterator<Item = (R::Key, R)> {
    kvs.into_iter().filter_map(|kv| {
        let read =
            R::result(kv).inspect_err(|corrupt| tracing::warn!(%corrupt, "skipping a value"));
        read.map_err(|error| corrupt.push(error)).ok()
    })
}
