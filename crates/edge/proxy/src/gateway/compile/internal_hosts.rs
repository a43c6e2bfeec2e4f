//! Names the stable addresses for the internal listener of a gateway on Kubernetes.

use std::collections::BTreeMap;

use synod_k8s::names::{gateway_service, route_service};
use synod_registry::AddressKey;
use synod_spec::Resilience;

use super::ConfigCompiler;

impl ConfigCompiler<'_> {
    /// Maps the names of Kubernetes Services to the listeners of stable addresses.
    pub(super) fn internal_hosts(&self) -> BTreeMap<String, String> {
        // Old Pods still call a service here after it has lost its policies. Names with hyphens can
        // collide, and then the service with policies owns the Service, so it comes last.
        let mut keys: Vec<_> = self.addresses.iter().filter(|key| !self.is_enforced(key)).collect();
        keys.sort_by_key(|key| self.has_policies(key));
        let host = |key: &AddressKey| match key {
            AddressKey::Route { app, route } => route_service(app, route),
            AddressKey::Service { service, port, .. } => gateway_service(service, port),
        };
        keys.into_iter().map(|key| (host(key), key.to_string())).collect()
    }

    /// A call through a gateway would reach a meshed service with the gateway's identity.
    fn is_enforced(&self, key: &AddressKey) -> bool {
        let AddressKey::Service { app, .. } = key else { return false };
        let mesh = self.mirror.apps().get(app).and_then(|record| record.app.mesh.as_ref());
        mesh.is_some_and(|mesh| mesh.mode == synod_spec::MeshMode::Enforce)
    }

    fn has_policies(&self, key: &AddressKey) -> bool {
        let AddressKey::Service { app, service, port } = key else { return true };
        let Some(app) = self.mirror.apps().get(app).map(|record| &record.app) else { return false };
        let mut attached = app.routes.values().filter_map(|route| route.attached_to.as_ref());
        app.services.get(service).is_some_and(|spec| spec.resilience != Resilience::default())
            || attached.any(|to| to.service == *service && to.port == *port)
    }
}
