//! The TLS configurations of the mesh identities that this node acts for.

use std::collections::BTreeMap;
use std::sync::Arc;

use synod_crypto::MeshTls;
use synod_mesh::MeshIdentity;

use crate::MeshCredentials;

#[derive(Default)]
pub(super) struct MeshIdentities {
    source: MeshCredentials,
    configs: BTreeMap<MeshIdentity, Arc<MeshTls>>,
}

impl MeshIdentities {
    /// Returns the successor of this set, or `None` if it would be equal.
    pub(super) fn update(&self, source: &MeshCredentials) -> Option<Self> {
        let configs = source.identities.iter().filter_map(|(name, pem)| {
            let identity = MeshIdentity::parse(name)?;
            let is_same =
                self.source.roots == source.roots && self.source.identities.get(name) == Some(pem);
            // An unchanged configuration keeps its TLS sessions.
            let config = match self.configs.get(&identity).filter(|_| is_same) {
                Some(config) => Ok(config.clone()),
                None => MeshTls::new(&source.roots, pem).map(Arc::new),
            };
            let config = config.inspect_err(|error| {
                tracing::warn!(%identity, %error, "failed to load a certificate of the mesh");
            });
            Some((identity, config.ok()?))
        });
        (self.source != *source)
            .then(|| Self { source: source.clone(), configs: configs.collect() })
    }

    pub(super) fn get(&self, identity: &MeshIdentity) -> Option<&Arc<MeshTls>> {
        self.configs.get(identity)
    }

    /// Returns the identity that has the TLS name `name` on the node `own_id`.
    pub(super) fn by_name(
        &self,
        own_id: &str,
        name: &str,
    ) -> Option<(&MeshIdentity, &Arc<MeshTls>)> {
        let tls_name = |it: &MeshIdentity| synod_crypto::mesh_tls_name(own_id, &it.spiffe_path());
        self.configs.iter().find(|(it, _)| tls_name(it) == name)
    }
}
