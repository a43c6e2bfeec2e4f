//! The loops that every server runs. Their writes are conditional, so they need no leader.

use std::time::Duration;

use synod_controller::{RangeWatcher, StoreBackoff};
use synod_store::{BoxFuture, Compare, DeleteRange, KeyCheck, KeyRange, Op, SYNOD, Txn};
use tokio::time::{Instant, sleep, timeout_at};

use crate::plan::{not_written_after, touch, written_at};
use crate::registry_copy::{CopyStep, RegistrySource, placeholder_node};
use crate::{Catalog, CatalogChange, CatalogError, CatalogQuery, CatalogView, keys};

/// The number of tombstones above which they are replaced by the floor.
const TOMBSTONES_MAX: usize = 4096;
/// The longest time between two comparisons of the registry with its copy.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);
const FOLD_INTERVAL: Duration = Duration::from_secs(10);

impl Catalog {
    /// Copies Synod's registry into the catalog, and limits the number of tombstones. Never returns.
    #[must_use]
    pub fn run_maintenance(&self) -> BoxFuture<'static, ()> {
        let catalog = self.clone();
        Box::pin(async move {
            tokio::join!(catalog.copy_registry(), catalog.fold_tombstones());
        })
    }

    async fn copy_registry(&self) {
        let mut watcher = RangeWatcher::new(self.store.clone(), SYNOD, RegistrySource::ranges());
        let (mut source, mut backoff) = (RegistrySource::default(), StoreBackoff::default());
        source.apply(&watcher.next().await);
        let mut is_failing = false;
        loop {
            let result = self.copy_once(&source).await;
            if let (Err(error), false) = (&result, is_failing) {
                tracing::warn!(%error, "failed to copy the registry into the catalog; retrying");
            }
            is_failing = result.is_err();
            let now = Instant::now();
            let deadline = now + if is_failing { backoff.on_failure(now) } else { RESYNC_INTERVAL };
            while let Ok(update) = timeout_at(deadline, watcher.next()).await {
                if !update.is_empty() {
                    source.apply(&update);
                    break;
                }
            }
        }
    }

    async fn copy_once(&self, source: &RegistrySource) -> Result<(), CatalogError> {
        self.sync().await?;
        let steps = source.diff(&self.view());
        self.commit_steps(steps).await?;
        let steps = self.unused_placeholders(&self.view());
        self.commit_steps(steps).await
    }

    /// Attempts every step, and returns the first error. A failed condition is not an error, because
    /// the change that caused it starts another round.
    async fn commit_steps(&self, steps: Vec<CopyStep>) -> Result<(), CatalogError> {
        let mut result = Ok(());
        for CopyStep { node, change, conditions } in steps {
            let outcome =
                self.commit(&node, &change, &|_| Ok((conditions.clone(), Vec::new()))).await;
            result = result.and(outcome.map(drop));
        }
        result
    }

    fn unused_placeholders(&self, view: &CatalogView) -> Vec<CopyStep> {
        let keyspace = self.keyspace;
        let absent =
            |prefix| Compare { keyspace, range: KeyRange::prefix(prefix), check: KeyCheck::Absent };
        view.nodes()
            .filter(|node| view.node_instances(&node.name).next().is_none())
            .filter(|node| node.value == placeholder_node(&node.name))
            .map(|node| CopyStep {
                node: node.name.clone(),
                change: CatalogChange::DeregisterNode,
                conditions: vec![
                    written_at(keyspace, &keys::node(&node.name), node.modify_index),
                    absent(keys::service(&node.name, "")),
                    absent(keys::check(&node.name, "")),
                ],
            })
            .collect()
    }

    async fn fold_tombstones(&self) {
        let (keyspace, mut watch) = (self.keyspace, self.watch(CatalogQuery::All));
        loop {
            let revision = self.view().revision;
            if self.view().tombstones.len() > TOMBSTONES_MAX {
                let delete = DeleteRange::new(keyspace, KeyRange::prefix(keys::TOMBSTONES));
                let ops = vec![
                    Op::Delete(delete),
                    touch(keyspace, keys::FLOOR),
                    touch(keyspace, keys::HEAD),
                ];
                let is_first = not_written_after(keyspace, KeyRange::key(keys::FLOOR), revision);
                if let Err(error) = self.store.txn(Txn::new(ops).when(is_first)).await {
                    tracing::warn!(%error, "failed to remove the catalog's tombstones");
                }
            }
            watch.changed().await;
            sleep(FOLD_INTERVAL).await;
        }
    }
}
