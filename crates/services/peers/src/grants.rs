//! Tracks the instances that each node runs, which determine its rights.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::RwLock;
use synod_controller::{RangeUpdate, RangeWatcher, list};
use synod_jobs::keys;
use synod_placement::{Instance, Job};
use synod_store::{BoxFuture, Error, KeyRange, KeyValue, SYNOD, Store};

/// The node and the job of a placed instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstanceOwner {
    pub node: String,
    pub app: String,
    pub service: String,
}

impl InstanceOwner {
    fn decode(kv: &KeyValue) -> Option<Self> {
        let Instance { node, app, service, .. } = keys::decode(kv).ok()?;
        Some(Self { node: node?, app, service })
    }
}

/// A cache of the assignments. A node may see an assignment before the cache does, so a miss is
/// checked against the store. The `has_` methods return `false` if that check fails.
#[derive(Clone)]
pub struct NodeGrants {
    store: Arc<dyn Store>,
    /// Indexed by the instance's key in the store.
    owners: Arc<RwLock<BTreeMap<String, InstanceOwner>>>,
}

impl NodeGrants {
    /// Loads the assignments. The returned future keeps them current, and never completes.
    pub async fn watch(store: Arc<dyn Store>) -> Result<(Self, BoxFuture<'static, ()>), Error> {
        let range = KeyRange::prefix(keys::INSTANCES);
        let mut watcher = RangeWatcher::new(store.clone(), SYNOD, [range]);
        let grants = Self { store, owners: Arc::default() };
        grants.apply(&watcher.try_next().await?);
        let cache = grants.clone();
        let follow = async move {
            loop {
                cache.apply(&watcher.next().await);
            }
        };
        Ok((grants, Box::pin(follow)))
    }

    fn apply(&self, update: &RangeUpdate) {
        let mut owners = self.owners.write();
        if update.is_snapshot() {
            owners.clear();
        }
        for (_, kv) in update.changes() {
            match InstanceOwner::decode(kv).filter(|_| !kv.is_tombstone()) {
                Some(owner) => owners.insert(kv.key.to_text_lossy(), owner),
                None => owners.remove(&kv.key.to_text_lossy()),
            };
        }
    }

    /// Returns the owner of an instance that `node` claims, or `None` if it is not placed.
    pub async fn owner(
        &self,
        node: &str,
        app: &str,
        id: &str,
    ) -> Result<Option<InstanceOwner>, Error> {
        let key = keys::instance(app, id);
        let cached = self.owners.read().get(&key).filter(|owner| owner.node == node).cloned();
        match cached {
            Some(owner) => Ok(Some(owner)),
            None => Ok(self.read(KeyRange::key(key)).await?.pop()),
        }
    }

    pub async fn has_instance(&self, node: &str, app: &str, id: &str) -> bool {
        matches!(self.owner(node, app, id).await, Ok(Some(owner)) if owner.node == node)
    }

    pub async fn has_app(&self, node: &str, app: &str) -> bool {
        let prefix = keys::instances(app);
        let is_own = |owner: &InstanceOwner| owner.node == node;
        let is_cached = (self.owners.read().range(prefix.clone()..))
            .take_while(|(key, _)| key.starts_with(&prefix))
            .any(|(_, owner)| is_own(owner));
        is_cached
            || self.read(KeyRange::prefix(prefix)).await.is_ok_and(|all| all.iter().any(is_own))
    }

    /// Returns the jobs that have an instance on `node`, and their stable versions. An assignment
    /// of the last moments may be missing, so the node must retry after a refusal.
    pub async fn jobs(&self, node: &str) -> Result<Vec<Job>, Error> {
        let all = list(&*self.store, SYNOD, &[KeyRange::prefix(keys::JOBS)]).await?;
        let owners = self.owners.read();
        let own = owners.values().filter(|owner| owner.node == node);
        let own: BTreeSet<_> = own.map(|owner| keys::job(&owner.app, &owner.service)).collect();
        let jobs = all.kvs.iter().filter(|kv| own.contains(&kv.key.to_text_lossy()));
        let jobs = jobs.filter_map(|kv| keys::decode::<Job>(kv).ok());
        Ok(jobs.flat_map(|job| job.stable_job().into_iter().chain([job])).collect())
    }

    async fn read(&self, range: KeyRange) -> Result<Vec<InstanceOwner>, Error> {
        let found = list(&*self.store, SYNOD, &[range]).await?;
        Ok(found.kvs.iter().filter_map(|kv| InstanceOwner::decode(kv)).collect())
    }
}
