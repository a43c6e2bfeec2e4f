//! Keeps a cluster's node supplied with the certificates of its mesh identities.

mod routes;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use axum::http::Method;
use parking_lot::Mutex;
use synod_base::Backoff;
use synod_controller::{RangeUpdate, RangeWatcher, VersionedRecord};
use synod_jobs::keys;
use synod_mesh::MeshIdentity;
use synod_mesh_ca::{
    CertificateSet, MeshAuthority, MeshTrust, NodeAssignments, NodeCertificates, PendingKeys,
    REQUESTS_MAX, RequestingNode, SIGN_PATH, SignedCertificates, SigningRequests, meshed_app,
};
use synod_peers::{NodeSettings, Peers};
use synod_store::{Cluster, KeyRange, SYNOD, Store};
use synod_sys::clock::now_ms;
use tokio::sync::{Notify, watch};
use tokio::time::sleep;

use super::publication::CredentialPublication;
use crate::store_handle::StoreHandle;

/// The file in the node's directory, which `synod cluster leave` removes.
const FILE: &str = "mesh.json";
/// Ages are polled, because the wall clock can jump while a timer runs.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const RETRY: Backoff = Backoff::from_millis(50, 5000);

pub(super) struct MeshSync {
    store: Arc<dyn Store>,
    cluster: Arc<dyn Cluster>,
    peers: Peers,
    /// `None` on a worker.
    authority: Option<MeshAuthority>,
    publication: Arc<CredentialPublication>,
    path: PathBuf,
    /// The contents of the file.
    saved: Mutex<CertificateSet>,
    /// Starts the watches, which a cluster without meshed apps does not need.
    start: Notify,
    /// Describes the published certificates, once they are compared with the store.
    report: watch::Sender<Option<NodeCertificates>>,
}

/// What the store requires of this node.
#[derive(PartialEq)]
struct Requirements {
    trust: Option<MeshTrust>,
    identities: BTreeSet<MeshIdentity>,
    has_meshed_apps: bool,
}

impl Requirements {
    fn new(trust: Option<&MeshTrust>, assignments: &NodeAssignments) -> Self {
        let (identities, has_meshed_apps) =
            (assignments.identities(), assignments.has_meshed_apps());
        Self { trust: trust.cloned(), identities, has_meshed_apps }
    }
}

impl MeshSync {
    /// Publishes the previous daemon's certificates.
    pub(super) fn new(
        store_handle: &StoreHandle,
        peers: Peers,
        authority: Option<MeshAuthority>,
        publication: Arc<CredentialPublication>,
    ) -> Arc<Self> {
        let path = NodeSettings::directory(peers.data_dir()).join(FILE);
        let node_id = &peers.identity().settings.id;
        let saved = CertificateSet::load(&path, node_id).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read {}; requesting new certificates", path.display());
            CertificateSet::new(node_id)
        });
        publication.set_mesh(&saved);
        let start = Notify::new();
        if !saved.is_empty() {
            start.notify_one();
        }
        Arc::new(Self {
            store: Arc::clone(&store_handle.store),
            cluster: Arc::clone(&store_handle.cluster),
            peers,
            authority,
            publication,
            path,
            saved: Mutex::new(saved),
            start,
            report: watch::Sender::default(),
        })
    }

    pub(super) fn start_if_meshed(&self, apps: &RangeUpdate) {
        let has_run = self.report.borrow().is_some();
        if !has_run && apps.changes().any(|(_, kv)| meshed_app(kv).is_some()) {
            self.start.notify_one();
        }
    }

    /// Never returns.
    pub(super) async fn run(&self) {
        self.start.notified().await;
        let watch = |range| RangeWatcher::new(Arc::clone(&self.store), SYNOD, [range]);
        let (mut trusts, mut trust) = (watch(KeyRange::key(MeshTrust::KEY)), None);
        update_trust(&mut trust, &trusts.next().await);
        // Servers create the CA, except on Kubernetes.
        while trust.is_none() && self.authority.is_none() {
            update_trust(&mut trust, &trusts.next().await);
        }
        let mut apps = watch(KeyRange::prefix(keys::APPS));
        let mut instances = watch(KeyRange::prefix(keys::INSTANCES));
        let NodeSettings { name, role, .. } = &self.peers.identity().settings;
        let mut assignments = NodeAssignments::new(name, *role);
        assignments.update_apps(&apps.next().await);
        assignments.update_instances(&instances.next().await);

        let (mut set, mut retry_delay) = (self.saved.lock().clone(), Duration::ZERO);
        loop {
            let required = Requirements::new(trust.as_ref(), &assignments);
            let succeeded = self.refresh(&mut set, &required).await;
            retry_delay = if succeeded { Duration::ZERO } else { RETRY.after(retry_delay) };
            let mut timer = pin!(sleep(if succeeded { CHECK_INTERVAL } else { retry_delay }));
            while required == Requirements::new(trust.as_ref(), &assignments) {
                tokio::select! {
                    biased;
                    () = &mut timer => break,
                    update = trusts.next() => update_trust(&mut trust, &update),
                    update = apps.next() => assignments.update_apps(&update),
                    update = instances.next() => assignments.update_instances(&update),
                }
            }
        }
    }

    /// Renews, publishes, saves and reports the certificates. Returns whether nothing failed.
    async fn refresh(&self, set: &mut CertificateSet, required: &Requirements) -> bool {
        let renewed = self.renew(set, required).await;
        self.publication.set_mesh(set);
        let saved = self.save(set).await;
        let error = renewed.and(saved).err().map(|error| format!("{error:#}"));
        let previous = self.report.send_replace(Some(set.report(error.clone())));
        if let Some(error) = &error
            && previous.and_then(|report| report.error).as_ref() != Some(error)
        {
            tracing::warn!(%error, "failed to update the mesh's certificates; retrying");
        }
        error.is_none()
    }

    /// Keeps the old certificate of an identity that gets no new one.
    async fn renew(&self, set: &mut CertificateSet, required: &Requirements) -> Result<()> {
        let Requirements { trust, identities, has_meshed_apps } = required;
        let due = set.update(trust.as_ref(), identities, now_ms());
        if let (Some(authority), None, true) = (&self.authority, trust, has_meshed_apps) {
            authority.create(self.cluster.status().await?.cluster).await?;
        }
        let mut result = Ok(());
        for identities in due.chunks(REQUESTS_MAX) {
            let (keys, requests) = PendingKeys::create(identities)?;
            let signed = self.sign(&requests).await?;
            result = result.and(set.accept(keys, &signed, now_ms()));
            // A new instance need not wait for the renewal of all others.
            self.publication.set_mesh(set);
        }
        result.map_err(|reason| anyhow!(reason))
    }

    /// A server that cannot sign, for example without the root key, requests like a worker.
    async fn sign(&self, requests: &SigningRequests) -> Result<SignedCertificates> {
        let NodeSettings { name, id, role, .. } = &self.peers.identity().settings;
        let node = RequestingNode { name, id, role: *role };
        if let Some(authority) = &self.authority
            && let Ok(signed) = authority.sign(node, requests).await
        {
            return Ok(signed);
        }
        let body = serde_json::to_vec(requests)?.into();
        let body = self.peers.call_server(Method::POST, SIGN_PATH, body).await?;
        Ok(serde_json::from_slice(&body)?)
    }

    async fn save(&self, set: &CertificateSet) -> Result<()> {
        if *self.saved.lock() == *set {
            return Ok(());
        }
        let (set, path) = (set.clone(), self.path.clone());
        let saved = tokio::task::spawn_blocking(move || set.save(&path).map(|()| set)).await?;
        let saved = saved.with_context(|| format!("cannot write {}", self.path.display()))?;
        *self.saved.lock() = saved;
        Ok(())
    }
}

/// Keeps the previous value if the record is unreadable.
fn update_trust(trust: &mut Option<MeshTrust>, update: &RangeUpdate) {
    match update.changes().last() {
        Some((_, kv)) if !kv.is_tombstone() => match MeshTrust::from_key_value(kv) {
            Ok(((), current)) => *trust = Some(current),
            Err(error) => tracing::error!(%error, "cannot read the mesh's roots"),
        },
        _ if update.is_empty() => {}
        _ => *trust = None,
    }
}
