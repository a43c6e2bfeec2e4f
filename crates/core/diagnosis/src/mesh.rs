//! Compares the calls that the mesh denied with an app's current rules.

mod missing_rule;
mod suggestion;

use std::net::{Ipv4Addr, SocketAddrV4};

use synod_mesh::{
    AppPolicy, CallKind, Denial, EdgeKey, EdgeVerdict, HostKind, MeshCall, MeshEdge, MeshIdentity,
    OutsideHost,
};
use synod_spec::{App, Protocol};

pub use suggestion::{RuleSuggestion, SuggestedList};

/// The current rules of one app.
pub struct RuleReview<'a> {
    app: &'a App,
    policy: AppPolicy,
}

/// Returns the app whose rules decide on a call.
#[must_use]
pub fn deciding_app(key: &EdgeKey) -> Option<&str> {
    let name = if key.is_egress() { &key.caller } else { &key.target };
    Some(name.split_once('/')?.0)
}

impl<'a> RuleReview<'a> {
    /// Returns `None` for an app outside the mesh.
    #[must_use]
    pub fn new(app: &'a App) -> Option<Self> {
        Some(Self { app, policy: AppPolicy::new(app)? })
    }

    /// Returns whether this app's rules did not allow the calls, and still do not.
    #[must_use]
    pub fn still_denies(&self, edge: &MeshEdge) -> bool {
        let key = &edge.key;
        if key.verdict == EdgeVerdict::Allowed || deciding_app(key) != Some(&self.app.name) {
            return false;
        }
        // An edge lacks some facts about its calls. They matter only if the rule has changed.
        self.check(key, true)
            .is_err_and(|denial| denial.reason == edge.reason || self.check(key, false).is_err())
    }

    /// Returns the current rule that denies the calls.
    #[must_use]
    pub fn reason(&self, key: &EdgeKey) -> Option<String> {
        Some(self.check(key, true).err()?.reason)
    }

    /// With `assume_worst`, a host is a node, and a call without a request is a raw connection.
    fn check(&self, key: &EdgeKey, assume_worst: bool) -> Result<(), Denial> {
        let Some(caller) = MeshIdentity::parse(&key.caller) else { return Ok(()) };
        let Some((_, target)) = key.target.split_once('/') else {
            let kind = match &*key.target {
                "localhost" => HostKind::Loopback,
                _ if assume_worst || key.port.is_empty() => HostKind::Node,
                _ => HostKind::Remote,
            };
            let ip = key.target.parse().unwrap_or(Ipv4Addr::UNSPECIFIED);
            let address = SocketAddrV4::new(ip, key.port.parse().unwrap_or(0));
            let host = OutsideHost { address, names: std::slice::from_ref(&key.target), kind };
            return self.policy.check_egress(caller.name(), &host);
        };
        let kind = match key.request.split_once(' ') {
            Some((method, path)) => CallKind::Request { method, path },
            None if !assume_worst && self.is_http(target, &key.port) => CallKind::HttpConnection,
            None => CallKind::TcpConnection,
        };
        self.policy.check(&MeshCall { caller: &caller, target, port: &key.port, kind })
    }

    fn is_http(&self, service: &str, port: &str) -> bool {
        let mut ports = self.app.services.get(service).into_iter().flat_map(|it| &it.ports);
        ports.any(|declared| declared.name == port && declared.protocol != Protocol::Tcp)
    }
}

#[cfg(test)]
mod tests;
