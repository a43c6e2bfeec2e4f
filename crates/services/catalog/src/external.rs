//! Connects the catalog to the `[external.NAME]` services of apps.
//!
//! Gateways and the control loop read only the keyspace `synod`, so every server copies the
//! endpoints of those services there. A round reads the copies before the catalog, and replaces only
//! the versions that it read. A copy therefore never goes back in time, and no leader is needed.

mod listing;
mod resolver;
mod selection;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use synod_controller::{RangeUpdate, RangeWatcher, StoreBackoff, VersionedRecord, list};
use synod_jobs::keys::{self, ObjectKey};
use synod_nodes::NodeRecord;
use synod_placement::Job;
use synod_spec::ExternalSource;
use synod_store::{
    BoxFuture, DeleteRange, Error, EventKind, KeyRange, KeyValue, Op, Put, SYNOD, Txn,
};
use tokio::time::{Instant, sleep_until};

use self::resolver::{HostResolver, RESOLVE_INTERVAL};
use self::selection::{EndpointSelector, selected};
use crate::plan::written_at;
use crate::{Catalog, CatalogInstance, CatalogQuery, CatalogWatch};

/// Limits the rate of writes, and of the gateways' recompilations.
const ROUND_INTERVAL_MIN: Duration = Duration::from_millis(20);

impl Catalog {
    /// Keeps the endpoints of external services current. Never returns.
    #[must_use]
    pub fn run_external_sync(&self) -> BoxFuture<'static, ()> {
        Box::pin(self.clone().sync_external())
    }

    async fn sync_external(self) {
        let ranges = [NodeRecord::PREFIX, keys::JOBS].map(KeyRange::prefix);
        let mut watcher = RangeWatcher::new(self.store.clone(), SYNOD, ranges);
        let (mut declared, mut resolver) = (Declarations::default(), HostResolver::default());
        let (mut backoff, mut is_failing) = (StoreBackoff::default(), false);
        declared.apply(&watcher.next().await);
        loop {
            let queries =
                declared.sources().map(|(_, it)| CatalogQuery::ServiceHealth(it.consul.clone()));
            let mut watches: Vec<_> = queries.map(|query| self.watch(query)).collect();
            let result = self.copy_endpoints(&declared, &mut resolver).await;
            if let (Err(error), false) = (&result, is_failing) {
                tracing::warn!(%error, "failed to update the endpoints of external services; retrying");
            }
            is_failing = result.is_err();
            let now = Instant::now();
            let delay = match result {
                Ok(true) => RESOLVE_INTERVAL,
                Ok(false) => Duration::ZERO,
                Err(_) => backoff.on_failure(now),
            };
            sleep_until(now + ROUND_INTERVAL_MIN).await;
            let mut changes: FuturesUnordered<_> =
                watches.iter_mut().map(CatalogWatch::changed).collect();
            tokio::select! {
                biased;
                () = async { while !declared.apply(&watcher.next().await) {} } => {}
                Some(()) = changes.next() => {}
                () = resolver.changed() => {}
                () = sleep_until(now + delay) => {}
            }
        }
    }

    /// Runs one round. Returns `false` if a write lost to a concurrent one.
    async fn copy_endpoints(
        &self,
        declared: &Declarations,
        resolver: &mut HostResolver,
    ) -> Result<bool, Error> {
        let stored = list(&*self.store, SYNOD, &[KeyRange::prefix(keys::EXTERNAL)]).await?.kvs;
        let mut stored: BTreeMap<_, _> =
            stored.iter().map(|kv| (kv.key.to_text_lossy(), &**kv)).collect();
        self.sync().await?;
        let mut txns = Vec::new();
        {
            let view = self.view();
            let instances = declared.sources().flat_map(|(_, source)| selected(&view, source));
            resolver.set_hosts(instances.map(CatalogInstance::host).collect());
            let selector = EndpointSelector { view: &view, nodes: &declared.nodes, resolver };
            for (name, source) in declared.sources() {
                let old = stored.remove(&format!("{}{name}", keys::EXTERNAL));
                let new = selector.select(source).map(|record| record.encode());
                if let Some(new) = new.filter(|new| old.is_none_or(|old| *old.value != **new)) {
                    txns.push(declared.replace(name, old, Some(new)));
                }
            }
        }
        for (key, old) in stored {
            let name = key.strip_prefix(keys::EXTERNAL).unwrap_or_default();
            if declared.jobs.get(name).is_none_or(|job| job.is_readable) {
                txns.push(declared.replace(name, Some(old), None));
            }
        }
        let mut is_complete = true;
        for txn in txns {
            is_complete &= self.store.txn(txn).await?.succeeded;
        }
        Ok(is_complete)
    }
}

/// The jobs and cluster nodes in the keyspace `synod`.
#[derive(Default)]
struct Declarations {
    /// By `<app>/<service>`.
    jobs: BTreeMap<String, DeclaredJob>,
    nodes: BTreeSet<String>,
}

struct DeclaredJob {
    revision: u64,
    /// False for a job from a newer release, whose copy is left alone.
    is_readable: bool,
    source: Option<ExternalSource>,
}

impl Declarations {
    fn sources(&self) -> impl Iterator<Item = (&String, &ExternalSource)> {
        self.jobs.iter().filter_map(|(name, job)| Some((name, job.source.as_ref()?)))
    }

    /// Returns whether the update may affect an external service.
    fn apply(&mut self, update: &RangeUpdate) -> bool {
        let mut is_relevant = update.is_snapshot();
        if is_relevant {
            *self = Self::default();
        }
        for (kind, kv) in update.changes() {
            let is_put = kind == EventKind::Put;
            if let Some(ObjectKey::Job { app, service }) = ObjectKey::parse(&kv.key) {
                let name = format!("{app}/{service}");
                is_relevant |= self.jobs.remove(&name).is_some_and(|old| old.source.is_some());
                if is_put {
                    let job = keys::decode::<Job>(kv).ok();
                    let (is_readable, source) =
                        (job.is_some(), job.and_then(|job| job.spec.external));
                    is_relevant |= source.is_some();
                    self.jobs.insert(
                        name,
                        DeclaredJob { revision: kv.mod_revision.get(), is_readable, source },
                    );
                }
            } else if let Some(node) = NodeRecord::parse_key(&kv.key.to_text_lossy()) {
                is_relevant |=
                    if is_put { self.nodes.insert(node) } else { self.nodes.remove(&node) };
            }
        }
        is_relevant
    }

    /// Writes or deletes a copy, unless it or its job has changed.
    fn replace(&self, name: &str, old: Option<&KeyValue>, new: Option<Vec<u8>>) -> Txn {
        let [key, job_key] = [keys::EXTERNAL, keys::JOBS].map(|prefix| format!("{prefix}{name}"));
        let op = match new {
            Some(value) => Op::Put(Put::new(SYNOD, &*key, value)),
            None => Op::Delete(DeleteRange::new(SYNOD, KeyRange::key(&*key))),
        };
        Txn::new(vec![op])
            .when(written_at(SYNOD, &key, old.map_or(0, |old| old.mod_revision.get())))
            .when(written_at(SYNOD, &job_key, self.jobs.get(name).map_or(0, |job| job.revision)))
    }
}
