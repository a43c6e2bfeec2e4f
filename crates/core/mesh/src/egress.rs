//! Decides which addresses outside the mesh a service may connect to.

use std::net::SocketAddrV4;

use synod_spec::EgressRule;

/// The destination of a connection that leaves the mesh.
#[derive(Clone, Copy, Debug)]
pub struct OutsideHost<'a> {
    pub address: SocketAddrV4,
    /// The names that resolved to the address for this instance, newest first.
    pub names: &'a [String],
    pub kind: HostKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostKind {
    /// The loopback interface of the caller's node.
    Loopback,
    /// Another address of a node.
    Node,
    Remote,
}

impl OutsideHost<'_> {
    /// Returns the host as an `egress` rule would name it.
    #[must_use]
    pub fn name(&self) -> String {
        match (self.kind, self.names.first()) {
            (HostKind::Loopback, _) => "localhost".to_owned(),
            (_, Some(name)) => name.clone(),
            (_, None) => self.address.ip().to_string(),
        }
    }
}

/// Without `rules`, a service may reach every remote host. A node must be named exactly, because
/// its published ports and listeners would not see the service's identity.
pub(crate) fn allows(rules: Option<&[EgressRule]>, opens_host: bool, to: &OutsideHost<'_>) -> bool {
    if opens_host && to.kind == HostKind::Loopback {
        return true;
    }
    let Some(rules) = rules else { return to.kind == HostKind::Remote };
    let mut on_port =
        rules.iter().filter(|rule| rule.port.is_none_or(|it| it == to.address.port()));
    on_port.any(|rule| matches_host(rule, to))
}

fn matches_host(rule: &EgressRule, to: &OutsideHost<'_>) -> bool {
    let is_remote = to.kind == HostKind::Remote;
    if to.kind == HostKind::Loopback || rule.host == "localhost" {
        return to.kind == HostKind::Loopback && rule.host == "localhost";
    }
    if let Some((network, length)) = rule.network() {
        let differing = u64::from(network.to_bits() ^ to.address.ip().to_bits());
        return differing >> (32 - length) == 0 && (is_remote || length == 32);
    }
    match rule.host.strip_prefix('*') {
        Some("") => is_remote,
        Some(suffix) => is_remote && to.names.iter().any(|name| name.ends_with(suffix)),
        None => to.names.contains(&rule.host),
    }
}

#[cfg(test)]
mod tests {
    use super::HostKind::{Loopback, Node, Remote};
    use super::*;

    #[test]
    fn matches_names_addresses_and_ports() {
        let names = ["api.example.org".to_owned()];
        let to =
            |kind| OutsideHost { address: "192.0.2.7:443".parse().unwrap(), names: &names, kind };
        for (host, port, kinds) in [
            ("*", None, &[Remote][..]),
            ("*", Some(80), &[]),
            ("api.example.org", Some(443), &[Node, Remote]),
            ("example.org", None, &[]),
            ("*.example.org", None, &[Remote]),
            ("*.ample.org", None, &[]),
            ("192.0.2.7", None, &[Node, Remote]),
            ("192.0.2.0/24", None, &[Remote]),
            ("192.0.3.0/24", None, &[]),
            ("0.0.0.0/0", None, &[Remote]),
            ("localhost", Some(443), &[Loopback]),
        ] {
            let rules = [EgressRule { host: host.into(), port }];
            let mut allowed = vec![Loopback, Node, Remote];
            allowed.retain(|kind| allows(Some(&rules), false, &to(*kind)));
            assert_eq!(allowed, kinds, "{}", rules[0]);
        }
        let without_rules = |opens| [Loopback, Node, Remote].map(|it| allows(None, opens, &to(it)));
        assert_eq!(without_rules(false), [false, false, true]);
        assert_eq!(without_rules(true), [true, false, true]);
        assert!(!allows(Some(&[]), false, &to(Remote)));
    }
}
