//! The loop's copy of the store, and its writes to it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use synod_controller::{Epoch, RangeWatcher, RoundError, VersionedRecord};
use synod_jobs::format::StoredValue;
use synod_jobs::{InstanceReport, JobsMirror, keys};
use synod_placement::ObservedInstance;
use synod_registry::Registration;
use synod_store::{
    Compare, CompareOp, DeleteRange, EventKind, KeyCheck, KeyRange, Op, Put, Revision, SYNOD, Store,
};

use crate::meta::Owner;

const REGISTRY: &str = "registry/";
/// Keeps a transaction far below the store's limit on bytes.
const OPS_MAX: usize = 240;

pub(crate) struct StoreRecords {
    epoch: Epoch,
    watcher: RangeWatcher,
    max_ops: usize,
    pub(crate) jobs: JobsMirror,
    /// The registrations by store key. A corrupt one is `None`.
    registrations: BTreeMap<String, Option<Registration>>,
    /// The apps to reconcile.
    pub(crate) dirty: BTreeSet<String>,
}

impl StoreRecords {
    pub(crate) fn new(store: Arc<dyn Store>, epoch: Epoch) -> Self {
        let prefixes = [keys::APPS, keys::INSTANCES, keys::JOBS, REGISTRY, keys::STATUS];
        Self {
            epoch,
            max_ops: store.capabilities().max_ops.clamp(1, OPS_MAX),
            watcher: RangeWatcher::new(store, SYNOD, prefixes.map(KeyRange::prefix)),
            jobs: JobsMirror::default(),
            registrations: BTreeMap::new(),
            dirty: BTreeSet::new(),
        }
    }

    /// Waits for an update of the store, and applies it. Cancel safe.
    pub(crate) async fn advance(&mut self) -> Result<(), RoundError> {
        let update = self.watcher.try_next().await?;
        self.jobs.apply(&update);
        if update.is_snapshot() {
            self.registrations.clear();
        }
        for (kind, kv) in update.changes() {
            let key = kv.key.to_text_lossy();
            self.dirty.extend(key.split('/').nth(1).map(str::to_owned));
            if kind == EventKind::Delete {
                self.registrations.remove(&key);
            } else if key.starts_with(REGISTRY) {
                let decoded = Registration::from_key_value(kv).ok();
                self.registrations.insert(key, decoded.map(|(_, value)| value));
            }
        }
        Ok(())
    }

    /// Returns the operations that give a service exactly these registrations. They have no lease,
    /// so they survive a change of the leader.
    pub(crate) fn registry_ops(&self, owner: &Owner, new: Vec<Registration>) -> Vec<Op> {
        let prefix = format!("{REGISTRY}{}/{}/", owner.app, owner.service);
        let old = self.registrations.range(prefix.clone()..);
        let mut old: BTreeMap<_, _> =
            old.map_while(|(key, old)| Some((key.strip_prefix(&prefix)?, old.as_ref()))).collect();
        let mut ops = Vec::new();
        for new in new {
            if old.remove(&*new.instance).flatten() != Some(&new) {
                let key = format!("{prefix}{}", new.instance);
                ops.push(Op::Put(Put::new(SYNOD, key, new.encode())));
            }
        }
        ops.extend(old.keys().map(|id| delete(format!("{prefix}{id}"))));
        ops
    }

    /// Commits `ops`, and waits until the copy includes them.
    pub(crate) async fn commit(&mut self, ops: &[Op]) -> Result<(), RoundError> {
        for ops in ops.chunks(self.max_ops) {
            self.write(Vec::new(), ops.to_vec()).await?;
        }
        Ok(())
    }

    /// Deletes a key, unless it has changed since `revision`.
    pub(crate) async fn remove(
        &mut self,
        key: String,
        revision: Revision,
    ) -> Result<(), RoundError> {
        let check = KeyCheck::ModRevision(CompareOp::Equal, revision);
        let compare = Compare { keyspace: SYNOD, range: KeyRange::key(key.clone()), check };
        self.write(vec![compare], vec![delete(key)]).await
    }

    pub(crate) async fn check_epoch(&self) -> Result<(), RoundError> {
        self.epoch.write(Vec::new(), Vec::new()).await.map(drop)
    }

    async fn write(&mut self, compares: Vec<Compare>, ops: Vec<Op>) -> Result<(), RoundError> {
        let written = self.epoch.write(compares, ops).await?;
        while self.jobs.revision < written {
            self.advance().await?;
        }
        Ok(())
    }
}

/// Returns the operations that turn a service's instances `old` into `new`.
pub(crate) fn instance_ops(
    app: &str,
    old: &[ObservedInstance<'_>],
    new: &[InstanceReport],
) -> Vec<Op> {
    let mut old: BTreeMap<_, _> = old.iter().map(|old| (&old.instance.id, old)).collect();
    let mut ops = Vec::new();
    for InstanceReport { instance, status } in new {
        let old = old.remove(&instance.id);
        if old.map(|old| old.instance) != Some(instance) {
            ops.extend(put(keys::instance(app, &instance.id), instance));
        }
        if let Some(status) = status.as_ref().filter(|new| old.and_then(|o| o.status) != Some(new))
        {
            ops.extend(put(keys::status(app, &instance.id), status));
        }
    }
    for id in old.keys() {
        ops.extend([keys::status(app, id), keys::instance(app, id)].map(delete));
    }
    ops
}

fn put(key: String, value: &impl StoredValue) -> Option<Op> {
    let value = keys::encode(&key, value);
    let value = value.inspect_err(|error| tracing::error!(%error, "failed to encode an instance"));
    Some(Op::Put(Put::new(SYNOD, key, value.ok()?)))
}

fn delete(key: String) -> Op {
    Op::Delete(DeleteRange::new(SYNOD, KeyRange::key(key)))
}
