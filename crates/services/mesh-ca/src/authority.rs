//! Keeps the CA in the store, and signs the requests of nodes.
//!
//! The keys are one secret, so every server and every backup has them. They change only in a
//! transaction that also writes the [`MeshTrust`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use synod_base::ClusterId;
use synod_controller::{ChangeNote, CorruptValueError, RangeUpdate, VersionedRecord, list};
use synod_crypto::{MeshCa, MeshPeer};
use synod_jobs::keys;
use synod_mesh::MeshIdentity;
use synod_nodes::NodeRole;
use synod_secrets::{SecretChange, SecretError, SecretStore, SecretValue};
use synod_store::{Compare, CompareOp, KeyCheck, KeyRange, Op, Put, Revision, SYNOD, Store};
use synod_sys::clock::now_ms;

use crate::{
    MeshRoot, MeshTrust, NodeAssignments, REQUESTS_MAX, RotationStep, SignedCertificates,
    SigningRequests,
};

/// This is not a valid name for an app, so no route or manifest can refer to its secrets.
const APP: &str = "_cluster";
const NAME: &str = "mesh-ca";

#[derive(Debug, thiserror::Error)]
pub enum MeshCaError {
    #[error(transparent)]
    Corrupt(#[from] CorruptValueError),
    #[error(transparent)]
    Crypto(#[from] synod_crypto::Error),
    #[error("{0}")]
    InvalidRequest(String),
    #[error(
        "this server cannot decrypt the key of the mesh's root {0}; add the cluster's root key \
         with `synod secret key import FILE`"
    )]
    KeyMissing(String),
    #[error("the mesh has no CA, because no app of this cluster has set `mesh` yet")]
    NoCa,
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error(transparent)]
    Store(#[from] synod_store::Error),
}

/// The node that requests certificates.
#[derive(Clone, Copy, Debug)]
pub struct RequestingNode<'a> {
    pub name: &'a str,
    pub id: &'a str,
    pub role: NodeRole,
}

/// A server's handle to the CA.
#[derive(Clone)]
pub struct MeshAuthority {
    store: Arc<dyn Store>,
    secrets: SecretStore,
}

impl MeshAuthority {
    #[must_use]
    pub fn new(store: Arc<dyn Store>, secrets: SecretStore) -> Self {
        Self { store, secrets }
    }

    /// Returns the current step and the revision at which it began, unless there is no CA.
    pub async fn trust(&self) -> Result<Option<(MeshTrust, Revision)>, MeshCaError> {
        let found = list(&*self.store, SYNOD, &[KeyRange::key(MeshTrust::KEY)]).await?;
        let Some(kv) = found.kvs.first() else { return Ok(None) };
        Ok(Some((MeshTrust::from_key_value(kv)?.1, kv.mod_revision)))
    }

    /// Creates the CA, unless there is one.
    pub async fn create(&self, cluster: ClusterId) -> Result<(), MeshCaError> {
        while self.trust().await?.is_none() {
            let mut keys = BTreeMap::new();
            let roots = vec![new_root(cluster, &mut keys)?];
            let trust = MeshTrust { cluster: cluster.get(), roots, step: RotationStep::Idle };
            self.commit(&trust, keys, Revision::ZERO).await?;
        }
        Ok(())
    }

    /// Begins the step after `trust`, unless the store's step is no longer the one of `revision`.
    /// The caller has checked the nodes' confirmations.
    pub async fn advance(&self, trust: &MeshTrust, revision: Revision) -> Result<(), MeshCaError> {
        let mut keys = self.keys().await?;
        let next = trust.next(|| new_root(ClusterId::new(trust.cluster), &mut keys))?;
        self.commit(&next, keys, revision).await
    }

    /// Signs the requests for the identities that `node` may have, by a linearizable read.
    pub async fn sign(
        &self,
        node: RequestingNode<'_>,
        requests: &SigningRequests,
    ) -> Result<SignedCertificates, MeshCaError> {
        if requests.len() > REQUESTS_MAX {
            let reason = format!("a request may name at most {REQUESTS_MAX} identities");
            return Err(MeshCaError::InvalidRequest(reason));
        }
        let parsed = requests.keys().filter_map(|name| MeshIdentity::parse(name));
        let requested: BTreeSet<_> = parsed.collect();
        let allowed = self.allowed_identities(node, &requested).await?;
        let (ca, issued_ms) = (self.signer().await?, now_ms());
        let mut certificates = BTreeMap::new();
        for identity in requested.intersection(&allowed) {
            let peer = MeshPeer { node_id: node.id.into(), spiffe_path: identity.spiffe_path() };
            let now = UNIX_EPOCH + Duration::from_millis(issued_ms);
            let certificate = (ca.issue(&peer, &requests[identity.as_str()], now))
                .map_err(|error| MeshCaError::InvalidRequest(format!("{identity}: {error}")))?;
            certificates.insert(identity.to_string(), certificate);
        }
        Ok(SignedCertificates { root: ca.id(), issued_ms, certificates })
    }

    async fn allowed_identities(
        &self,
        node: RequestingNode<'_>,
        requested: &BTreeSet<MeshIdentity>,
    ) -> Result<BTreeSet<MeshIdentity>, MeshCaError> {
        let apps: BTreeSet<_> = requested.iter().filter_map(MeshIdentity::app).collect();
        let ranges = |app| [KeyRange::key(keys::app(app)), KeyRange::prefix(keys::instances(app))];
        let ranges: Vec<_> = apps.into_iter().flat_map(ranges).collect();
        let current = RangeUpdate::Snapshot(list(&*self.store, SYNOD, &ranges).await?);
        let mut assignments = NodeAssignments::new(node.name, node.role);
        assignments.update_apps(&current);
        assignments.update_instances(&current);
        Ok(assignments.identities())
    }

    async fn signer(&self) -> Result<MeshCa, MeshCaError> {
        let (trust, _) = self.trust().await?.ok_or(MeshCaError::NoCa)?;
        let id = &trust.signer().id;
        let key = self.keys().await?.remove(id);
        Ok(MeshCa::from_pem(&key.ok_or_else(|| MeshCaError::KeyMissing(id.clone()))?)?)
    }

    /// Returns each root with its key, by id. Returns none if the secret cannot be decrypted, so that
    /// a forced rotation can replace a lost key.
    async fn keys(&self) -> Result<BTreeMap<String, String>, MeshCaError> {
        let found = self.secrets.reveal_all(APP, &BTreeSet::from([NAME])).await?.pop();
        let keys = found.and_then(|(_, value, _)| serde_json::from_slice(value.as_bytes()).ok());
        Ok(keys.unwrap_or_default())
    }

    /// Writes nothing if the trust has changed since `revision`.
    async fn commit(
        &self,
        trust: &MeshTrust,
        mut keys: BTreeMap<String, String>,
        revision: Revision,
    ) -> Result<(), MeshCaError> {
        keys.retain(|id, _| trust.roots.iter().any(|root| root.id == *id));
        let keys = serde_json::to_vec(&keys).expect("the map has string keys");
        let change = SecretChange::Set(SecretValue::new(keys));
        let note = ChangeNote::new(None, None, now_ms());
        let mut txn = self.secrets.prepare(APP, NAME, &change, &note).await?.txn;
        let check = KeyCheck::ModRevision(CompareOp::Equal, revision);
        txn.compares.push(Compare { keyspace: SYNOD, range: KeyRange::key(MeshTrust::KEY), check });
        txn.then.push(Op::Put(Put::new(SYNOD, MeshTrust::KEY, trust.encode())));
        self.store.txn(txn).await?;
        Ok(())
    }
}

fn new_root(
    cluster: ClusterId,
    keys: &mut BTreeMap<String, String>,
) -> Result<MeshRoot, synod_crypto::Error> {
    let ca = MeshCa::create(cluster)?;
    keys.insert(ca.id(), ca.to_pem());
    Ok(MeshRoot { id: ca.id(), expires_ms: ca.expiry()? * 1000, certificate: ca.certificate_pem() })
}
