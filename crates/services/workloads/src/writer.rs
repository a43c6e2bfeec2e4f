//! Sends each owner's requests in the background, so that a slow API server delays no registration.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use synod_base::Backoff;
use synod_k8s::ObjectKind;
use synod_kube::{KubeClient, WatchEvent, WriteMode};
use synod_store::BoxFuture;
use tokio::time::Instant;

use crate::apply::{CheckError, apply_object};
use crate::cache::CacheEvent;
use crate::meta::Owner;
use crate::metrics::LoopMetrics;
use crate::object::ObjectId;
use crate::plan::Action;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));

pub(crate) struct KubeWriter<'a> {
    kube: &'a KubeClient,
    metrics: &'a LoopMetrics,
    running: FuturesUnordered<BoxFuture<'a, (Owner, Result<(), CheckError>)>>,
    busy: BTreeSet<Owner>,
    /// The writes that no watch has reported yet. The cache lags, and would cause them again.
    unseen: BTreeMap<ObjectId, (Owner, String)>,
    failures: BTreeMap<Owner, WriteFailure>,
}

struct WriteFailure {
    error: CheckError,
    retries: u32,
    retry_at: Instant,
}

impl<'a> KubeWriter<'a> {
    pub(crate) fn new(kube: &'a KubeClient, metrics: &'a LoopMetrics) -> Self {
        Self {
            kube,
            metrics,
            running: FuturesUnordered::new(),
            busy: BTreeSet::new(),
            unseen: BTreeMap::new(),
            failures: BTreeMap::new(),
        }
    }

    pub(crate) fn error(&self, owner: &Owner) -> Option<&CheckError> {
        self.failures.get(owner).map(|failure| &failure.error)
    }

    pub(crate) fn failed_owners(&self) -> impl Iterator<Item = &Owner> {
        self.failures.keys()
    }

    pub(crate) fn forget_error(&mut self, owner: &Owner) {
        self.failures.remove(owner);
    }

    /// Returns whether the cache includes all writes for every part of the service.
    pub(crate) fn is_settled(&self, owner: &Owner) -> bool {
        let mut writing = self.busy.iter().chain(self.unseen.values().map(|(other, _)| other));
        !writing.any(|other| other.is_same_service(owner))
    }

    /// Removes the actions that must not be sent now.
    pub(crate) fn retain_due(&self, owner: &Owner, actions: &mut Vec<Action>) {
        actions.retain(|action| {
            let (id, content) = action.identity();
            self.unseen.get(id).is_none_or(|(_, sent)| sent != content)
        });
        let is_backing_off = self.failures.get(owner).is_some_and(|f| Instant::now() < f.retry_at);
        if is_backing_off || self.busy.contains(owner) || actions.iter().all(is_claim) {
            actions.clear();
        }
    }

    pub(crate) fn start(&mut self, owner: Owner, actions: Vec<Action>) {
        for (id, content) in actions.iter().filter(|a| !is_claim(a)).map(Action::identity) {
            self.unseen.insert(id.clone(), (owner.clone(), content.clone()));
        }
        self.busy.insert(owner.clone());
        let (kube, metrics) = (self.kube, self.metrics);
        self.running.push(Box::pin(async move { (owner, send(kube, metrics, &actions).await) }));
    }

    /// Waits until an owner's requests have ended. Cancel safe.
    pub(crate) async fn next(&mut self) -> Option<Owner> {
        let (owner, result) = self.running.next().await?;
        self.busy.remove(&owner);
        let retries = self.failures.remove(&owner).map_or(0, |old| old.retries.saturating_add(1));
        if let Err(error) = result {
            tracing::warn!(owner.app, owner.service, %error, "a write to Kubernetes failed");
            self.metrics.write_errors.fetch_add(1, Relaxed);
            self.unseen.retain(|_, (other, _)| *other != owner);
            let retry_at = Instant::now() + BACKOFF.delay(retries);
            self.failures.insert(owner.clone(), WriteFailure { error, retries, retry_at });
        }
        Some(owner)
    }

    pub(crate) fn on_event(&mut self, (kind, event): &CacheEvent) {
        match event {
            WatchEvent::Changed(item) | WatchEvent::Deleted(item) => {
                if let Some(meta) = item.meta() {
                    self.unseen.remove(&(*kind, meta.name.clone()));
                }
            }
            WatchEvent::Listed(_) | WatchEvent::Resumed => {
                self.unseen.retain(|id, _| id.0 != *kind);
                // The API server is back, so there is no reason to wait.
                self.failures.retain(|_, failure| matches!(failure.error, CheckError::Refused(_)));
            }
            WatchEvent::Failed(_) => {}
        }
    }
}

/// Claims are not watched. They are created together with their workload.
fn is_claim(action: &Action) -> bool {
    action.identity().0.0 == ObjectKind::PersistentVolumeClaim
}

async fn send(kube: &KubeClient, metrics: &LoopMetrics, all: &[Action]) -> Result<(), CheckError> {
    for action in all {
        let (kind, name) = action.identity().0;
        metrics.writes.fetch_add(1, Relaxed);
        match action {
            Action::Apply(object) => {
                tracing::info!(%kind, name, "applying an object");
                apply_object(kube, object, WriteMode::Persist).await?;
            }
            Action::Patch { patch, .. } => {
                tracing::info!(%kind, name, "patching an object");
                kube.patch(*kind, name, patch).await?;
            }
            Action::Delete { uid, .. } => {
                tracing::info!(%kind, name, "deleting an object");
                kube.delete(*kind, name, uid).await?;
            }
        }
    }
    Ok(())
}
