//! Checks a request or a connection that the proxy routes.

use std::sync::Arc;

use http::{HeaderMap, HeaderName, HeaderValue, Method};
use synod_mesh::{CALLER_HEADER, Denial, IdentityKind, MeshIdentity};
use synod_routing::{ErrorCause, RejectionKind, UpstreamCluster, UpstreamProtocol};
use synod_spec::ServicePort;

use super::{GuardedCall, MeshState, Revocation};

pub(crate) const CALLER: HeaderName = HeaderName::from_static(CALLER_HEADER);
pub(crate) const REVOKED_MESSAGE: &str = "a changed rule of the mesh has ended the call";

/// The permission for one request or connection: to enter a route or another app, and then to call
/// a service.
pub(crate) struct MeshPass {
    mesh: Arc<MeshState>,
    /// The caller that the service sees. `None` if the target's app is outside the mesh.
    caller: Option<MeshIdentity>,
    /// Each has the denial that audit mode has ignored.
    entry: Option<(GuardedCall, Option<Denial>)>,
    call: Option<(GuardedCall, Option<Denial>)>,
    needs_certificate: bool,
}

impl MeshPass {
    /// Checks that `caller` may use the addresses of `app`, and its `route` if there is one.
    /// Returns `None` if neither side is in the mesh.
    pub(crate) fn enter(
        mesh: &Arc<MeshState>,
        caller: Option<&MeshIdentity>,
        app: &str,
        route: Option<&str>,
    ) -> Result<Option<Box<Self>>, ErrorCause> {
        let table = mesh.table.load();
        let is_meshed = table.apps.contains_key(app);
        let route = route.filter(|_| is_meshed);
        let route = route.map(|route| MeshIdentity::new(app, IdentityKind::Route, route));
        // Routes are open to everything outside the mesh.
        let service = caller.filter(|caller| caller.kind() == IdentityKind::Service);
        let entry = service.and_then(|service| match &route {
            Some(route) => {
                let (caller, protocol) = (service.clone(), UpstreamProtocol::Tcp);
                Some(GuardedCall::connection(caller, route.as_str(), "", protocol))
            }
            None if is_meshed || service.app() == Some(app) => None,
            None => Some(GuardedCall::unmeshed_app(service.clone(), app)),
        });
        if !is_meshed && entry.is_none() {
            return Ok(None);
        }
        let entry = entry.map(|entry| admit(mesh, entry)).transpose()?;
        let caller =
            is_meshed.then(|| route.unwrap_or_else(|| caller.unwrap_or(&table.node).clone()));
        let mesh = mesh.clone();
        Ok(Some(Box::new(Self { mesh, caller, entry, call: None, needs_certificate: false })))
    }

    /// Checks the call to `cluster`, which replaces any earlier one.
    pub(crate) fn admit(
        &mut self,
        cluster: &UpstreamCluster,
        request: Option<(&Method, &str)>,
    ) -> Result<(), ErrorCause> {
        self.call = None;
        let (app, service) = cluster.service.split_once('/').unwrap_or_default();
        // A cluster without a service leads to the route on a gateway node, which checks the rest.
        let Some(caller) = self.caller.as_ref().filter(|_| !service.is_empty()) else {
            return Ok(());
        };
        let UpstreamCluster { service: target, port, protocol, .. } = cluster;
        let mut call = GuardedCall::connection(caller.clone(), target, port, *protocol);
        if let Some((method, path)) = request {
            call = call.with_request(method.clone(), path);
        }
        self.call = Some(admit(&self.mesh, call)?);
        let table = self.mesh.table.load();
        self.needs_certificate = caller.kind() != IdentityKind::Node
            && table.apps.get(app).is_some_and(|app| !app.external.contains(service));
        Ok(())
    }

    /// Checks a request against the rules of the port that its route is attached to.
    pub(crate) fn check_attached(
        &self,
        app: &str,
        to: &ServicePort,
        method: &Method,
        path: &str,
    ) -> Result<(), ErrorCause> {
        let Some(caller) = self.caller.clone() else { return Ok(()) };
        let target = format!("{app}/{}", to.service);
        let call = GuardedCall::connection(caller, &target, &to.port, UpstreamProtocol::Http1);
        admit(&self.mesh, call.with_request(method.clone(), path)).map(drop)
    }

    /// Returns the identity whose certificate a tunnel presents instead of the node's.
    pub(crate) fn certificate(&self) -> Option<&MeshIdentity> {
        self.caller.as_ref().filter(|_| self.needs_certificate)
    }

    /// Returns whether the target's app is in the mesh.
    pub(crate) fn has_identity(&self) -> bool {
        self.caller.is_some()
    }

    pub(crate) fn set_header(&self, headers: &mut HeaderMap) {
        headers.extend(self.caller.as_ref().map(|caller| (CALLER, header_value(caller))));
    }

    /// Counts the calls that were let through.
    pub(crate) fn record(&self, is_encrypted: bool) {
        if let Some((entry, denial)) = &self.entry {
            self.mesh.record(entry, denial.as_ref(), false);
        }
        if let Some((call, denial)) = &self.call {
            self.mesh.record(call, denial.as_ref(), is_encrypted);
        }
    }

    pub(crate) fn revocation(&self) -> Revocation {
        let calls = [&self.entry, &self.call].map(|it| it.as_ref().map(|(call, _)| call.clone()));
        self.mesh
            .wait_for_rules(move |mesh| calls.iter().flatten().any(|it| mesh.admit(it).is_err()))
    }
}

pub(crate) fn header_value(identity: &MeshIdentity) -> HeaderValue {
    // Only a node's name from the command line could hold other bytes.
    HeaderValue::from_str(identity.as_str()).unwrap_or(HeaderValue::from_static("node.unknown"))
}

/// Returns the call with the denial that audit mode ignores, or the error for its caller.
pub(crate) fn admit(
    mesh: &MeshState,
    call: GuardedCall,
) -> Result<(GuardedCall, Option<Denial>), ErrorCause> {
    match mesh.admit(&call) {
        Ok(denial) => Ok((call, denial)),
        Err(_) => Err(RejectionKind::Mesh.because(call.denial_message()).into()),
    }
}
