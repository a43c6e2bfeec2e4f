//! The certificates and keys that one node holds, and their renewal.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fs, io};

use serde::{Deserialize, Serialize};
use synod_crypto::{MeshCa, NodeKey};
use synod_mesh::MeshIdentity;
use synod_sys::file::{Durability, replace};

use crate::{IdentityStatus, MeshTrust, NodeCertificates, SignedCertificates, SigningRequests};

const RENEWAL_AGE_MS: u64 = 86_400_000;
const LIFETIME_MS: u64 = MeshCa::LEAF_LIFETIME.as_secs() * 1000;

/// It has no `Debug`, because it contains keys.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateSet {
    node_id: String,
    /// `None` until the cluster has a CA.
    trust: Option<MeshTrust>,
    leaves: BTreeMap<String, Leaf>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Leaf {
    /// The certificate and its key.
    pem: String,
    root: String,
    issued_ms: u64,
}

/// A time of issue far in the future means that a clock was wrong, or has jumped back.
fn is_recent(issued_ms: u64, now_ms: u64) -> bool {
    issued_ms.abs_diff(now_ms) < RENEWAL_AGE_MS
}

/// New keys whose certificates are requested.
pub struct PendingKeys(BTreeMap<String, NodeKey>);

impl PendingKeys {
    pub fn create(
        identities: &[MeshIdentity],
    ) -> Result<(Self, SigningRequests), synod_crypto::Error> {
        let (mut keys, mut requests) = (BTreeMap::new(), BTreeMap::new());
        for identity in identities {
            let key = NodeKey::create()?;
            requests.insert(identity.to_string(), key.request()?);
            keys.insert(identity.to_string(), key);
        }
        Ok((Self(keys), requests))
    }
}

impl CertificateSet {
    #[must_use]
    pub fn new(node_id: &str) -> Self {
        Self { node_id: node_id.to_owned(), ..Self::default() }
    }

    /// Returns an empty set if the file is missing, or belongs to an earlier node.
    pub fn load(path: &Path, node_id: &str) -> io::Result<Self> {
        let saved: Self = match fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Self::default(),
            // The parser's message may quote a key.
            json => serde_json::from_slice(&json?).map_err(|_| io::ErrorKind::InvalidData)?,
        };
        Ok(if saved.node_id == node_id { saved } else { Self::new(node_id) })
    }

    /// Writes a file that only this user can read.
    pub fn save(&self, path: &Path) -> io::Result<()> {
        replace(path, &serde_json::to_vec(self)?, Durability::Durable)
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.leaves.is_empty()
    }

    /// Adopts `trust` and drops the identities that are not `wanted`. Returns those that need a new
    /// certificate, the missing ones first.
    pub fn update(
        &mut self,
        trust: Option<&MeshTrust>,
        wanted: &BTreeSet<MeshIdentity>,
        now_ms: u64,
    ) -> Vec<MeshIdentity> {
        self.leaves
            .retain(|name, _| MeshIdentity::parse(name).is_some_and(|id| wanted.contains(&id)));
        // After the restore of an early backup, the old root works until a server creates another.
        let Some(trust) = trust else { return Vec::new() };
        self.trust = Some(trust.clone());
        let is_current =
            |leaf: &Leaf| leaf.root == trust.signer().id && is_recent(leaf.issued_ms, now_ms);
        let held = |identity: &MeshIdentity| self.leaves.get(identity.as_str());
        let due = wanted.iter().filter(|identity| !held(identity).is_some_and(is_current));
        let mut due: Vec<_> = due.cloned().collect();
        due.sort_by_key(|identity| held(identity).is_some());
        due
    }

    /// Adds a server's response. The error describes what is still due.
    pub fn accept(
        &mut self,
        keys: PendingKeys,
        signed: &SignedCertificates,
        now_ms: u64,
    ) -> Result<(), String> {
        let SignedCertificates { root, issued_ms, certificates } = signed;
        let (clocks_agree, mut refused) = (is_recent(*issued_ms, now_ms), Vec::new());
        for (identity, key) in keys.0 {
            match certificates.get(&identity) {
                None => refused.push(identity),
                // A server with a wrong clock must not replace a certificate that works.
                Some(_) if !clocks_agree && self.leaves.contains_key(&identity) => {}
                Some(certificate) => {
                    let pem = format!("{certificate}{}", key.to_pem());
                    let leaf = Leaf { pem, root: root.clone(), issued_ms: *issued_ms };
                    self.leaves.insert(identity, leaf);
                }
            }
        }
        if !clocks_agree {
            return Err("the clocks of the node and a server differ by more than a day".to_owned());
        }
        match refused.is_empty() {
            true => Ok(()),
            false => Err(format!("a server refused a certificate for {}", refused.join(", "))),
        }
    }

    /// Returns the trusted roots as PEM.
    #[must_use]
    pub fn roots(&self) -> String {
        self.trust.as_ref().map(MeshTrust::bundle).unwrap_or_default()
    }

    /// Returns the certificate and the key of each identity, as PEM.
    #[must_use]
    pub fn identities(&self) -> BTreeMap<String, String> {
        self.leaves.iter().map(|(name, leaf)| (name.clone(), leaf.pem.clone())).collect()
    }

    #[must_use]
    pub fn report(&self, error: Option<String>) -> NodeCertificates {
        let identities = self.leaves.iter().map(|(name, leaf)| IdentityStatus {
            identity: name.clone(),
            root: leaf.root.clone(),
            expires_ms: leaf.issued_ms.saturating_add(LIFETIME_MS),
        });
        NodeCertificates {
            roots: self.trust.as_ref().map(MeshTrust::root_ids).unwrap_or_default(),
            signer: self.trust.as_ref().map(|trust| trust.signer().id.clone()),
            identities: identities.collect(),
            error,
        }
    }
}
