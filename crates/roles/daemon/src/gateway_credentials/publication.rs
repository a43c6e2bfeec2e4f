//! Combines the credentials of routes and of the mesh, which change independently.

use std::sync::Arc;

use parking_lot::Mutex;
use synod_mesh_ca::CertificateSet;
use synod_proxy::{DataPlaneView, GatewayCredentials, MeshCredentials};

pub(super) struct CredentialPublication {
    view: Arc<DataPlaneView>,
    parts: Mutex<CredentialParts>,
}

#[derive(Default)]
struct CredentialParts {
    /// `None` until the first read. A data plane keeps the previous daemon's credentials meanwhile.
    routes: Option<GatewayCredentials>,
    mesh: MeshCredentials,
}

impl CredentialPublication {
    pub(super) fn new(view: Arc<DataPlaneView>) -> Arc<Self> {
        Arc::new(Self { view, parts: Mutex::default() })
    }

    pub(super) fn set_routes(&self, routes: GatewayCredentials) {
        self.update(|parts| parts.routes = Some(routes));
    }

    pub(super) fn set_mesh(&self, set: &CertificateSet) {
        let mesh = MeshCredentials { roots: set.roots(), identities: set.identities() };
        self.update(|parts| parts.mesh = mesh);
    }

    fn update(&self, change: impl FnOnce(&mut CredentialParts)) {
        let mut parts = self.parts.lock();
        change(&mut parts);
        if let Some(routes) = parts.routes.clone() {
            let mesh = parts.mesh.clone();
            self.view.credentials().publish(GatewayCredentials { mesh, ..routes });
        }
    }

    /// Waits until every data plane uses the current credentials. Returns `false` if none are
    /// published yet.
    pub(super) async fn wait_until_applied(&self) -> bool {
        let is_published = self.parts.lock().routes.is_some();
        self.view.credentials().wait_until_applied().await;
        is_published
    }
}
