//! A call in a form that can be checked again while it lasts.

use std::net::{Ipv4Addr, SocketAddrV4};

use http::Method;
use synod_mesh::{
    CallKind, Denial, EdgeKey, EdgeVerdict, HostKind, MeshCall, MeshEdge, MeshIdentity, OutsideHost,
};
use synod_routing::UpstreamProtocol;

use super::MeshTable;

/// The longest path that an edge keeps.
const PATH_LEN_MAX: usize = 256;

#[derive(Clone)]
pub(crate) struct GuardedCall {
    pub(crate) caller: MeshIdentity,
    target: CallTarget,
}

#[derive(Clone)]
enum CallTarget {
    /// `name` is `APP/SERVICE` or `APP/route.NAME`.
    Meshed {
        name: String,
        port: String,
        is_http: bool,
        request: Option<(Method, String)>,
    },
    Outside {
        address: SocketAddrV4,
        names: Vec<String>,
        kind: HostKind,
        is_auditable: bool,
    },
}

impl GuardedCall {
    pub(crate) fn connection(
        caller: MeshIdentity,
        target: &str,
        port: &str,
        protocol: UpstreamProtocol,
    ) -> Self {
        let (name, port, is_http) = (target.into(), port.into(), protocol != UpstreamProtocol::Tcp);
        Self { caller, target: CallTarget::Meshed { name, port, is_http, request: None } }
    }

    /// Turns a connection into one of its requests.
    pub(crate) fn with_request(mut self, method: Method, path: &str) -> Self {
        if let CallTarget::Meshed { request, .. } = &mut self.target {
            *request = Some((method, path.to_owned()));
        }
        self
    }

    /// Without `is_auditable`, audit mode denies the call too.
    pub(crate) fn outside(
        caller: MeshIdentity,
        host: &OutsideHost<'_>,
        is_auditable: bool,
    ) -> Self {
        let (address, names, kind) = (host.address, host.names.to_vec(), host.kind);
        Self { caller, target: CallTarget::Outside { address, names, kind, is_auditable } }
    }

    /// Creates a call to an app outside the mesh, which `egress` names as `APP.localhost`.
    pub(super) fn unmeshed_app(caller: MeshIdentity, app: &str) -> Self {
        let address = SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0);
        let names = &[format!("{app}.localhost")];
        Self::outside(caller, &OutsideHost { address, names, kind: HostKind::Node }, true)
    }

    /// Allows the call if the app whose rules would apply is not in the mesh.
    pub(super) fn check(&self, table: &MeshTable) -> Result<(), Denial> {
        let caller = &self.caller;
        match &self.target {
            CallTarget::Meshed { name, port, is_http, request } => {
                let (app, target) = name.split_once('/').unwrap_or_default();
                let kind = match request {
                    Some((method, path)) => CallKind::Request { method: method.as_str(), path },
                    None if *is_http => CallKind::HttpConnection,
                    None => CallKind::TcpConnection,
                };
                let call = MeshCall { caller, target, port, kind };
                table.policy(app).map_or(Ok(()), |policy| policy.check(&call))
            }
            CallTarget::Outside { address, names, kind, is_auditable } => {
                let Some(policy) = caller.app().and_then(|app| table.policy(app)) else {
                    return Ok(());
                };
                let host = OutsideHost { address: *address, names, kind: *kind };
                policy.check_egress(caller.name(), &host).map_err(|denial| Denial {
                    is_enforced: denial.is_enforced || !is_auditable,
                    ..denial
                })
            }
        }
    }

    pub(super) fn to_edge(
        &self,
        denial: Option<&Denial>,
        is_encrypted: bool,
        now_ms: u64,
    ) -> MeshEdge {
        let (target, port) = self.target_and_port();
        let request = match &self.target {
            CallTarget::Meshed { request: Some((method, path)), .. }
                if denial.is_some() && method.as_str().len() + path.len() <= PATH_LEN_MAX =>
            {
                format!("{method} {path}")
            }
            _ => String::new(),
        };
        let verdict = match denial {
            None => EdgeVerdict::Allowed,
            Some(denial) if denial.is_enforced => EdgeVerdict::Denied,
            Some(_) => EdgeVerdict::WouldDeny,
        };
        MeshEdge {
            key: EdgeKey { caller: self.caller.to_string(), target, port, verdict, request },
            count: 1,
            encrypted: is_encrypted.into(),
            reason: denial.map(|denial| denial.reason.clone()).unwrap_or_default(),
            last_ms: now_ms,
        }
    }

    /// Describes a denial to the caller. It omits the rule, which names the other callers.
    pub(crate) fn denial_message(&self) -> String {
        let (caller, target) = (&self.caller, self.target_and_port().0);
        format!("no rule of the mesh lets {caller} make this call to {target}; see `synod why`")
    }

    pub(crate) fn target_and_port(&self) -> (String, String) {
        match &self.target {
            CallTarget::Meshed { name, port, .. } => (name.clone(), port.clone()),
            CallTarget::Outside { address, names, kind, .. } => {
                let port = Some(address.port()).filter(|port| *port > 0).map(|it| it.to_string());
                let host = OutsideHost { address: *address, names, kind: *kind };
                (host.name(), port.unwrap_or_default())
            }
        }
    }
}
