//! An app's mesh settings: who may call its services, and which outside hosts they may reach.

use std::collections::BTreeMap;
use std::fmt;
use std::net::Ipv4Addr;

/// The settings of an app with `mesh = true` or `mesh = "audit"`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mesh {
    pub mode: MeshMode,
    /// The lists of `[allow]`, by `SERVICE` or `route.NAME`. Each replaces the derived rules.
    pub allow: BTreeMap<String, Vec<AllowRule>>,
    /// The `egress` of the services that set it.
    pub egress: BTreeMap<String, Vec<EgressRule>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MeshMode {
    /// Calls that no rule allows are reported, and go through.
    Audit,
    #[default]
    Enforce,
}

/// One entry of `[allow]`: `CALLER [:PORT] [METHODS PATH]`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct AllowRule {
    /// `SERVICE`, `APP/SERVICE`, `route.X`, `saga.X`, `subscription.X` or `node.X`. The last name
    /// may be `*`.
    pub caller: String,
    /// The name of a declared port, or the number of an undeclared one. `None` means all ports.
    pub port: Option<String>,
    /// In upper case; empty for all.
    pub methods: Vec<String>,
    /// An exact path, in which `*` matches one segment and a final `**` matches any number. A rule
    /// with a path allows only HTTP and gRPC requests.
    pub path: Option<String>,
}

/// Formats the rule in manifest syntax.
impl fmt::Display for AllowRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.caller)?;
        self.port.iter().try_for_each(|port| write!(f, " :{port}"))?;
        match &self.path {
            Some(path) if self.methods.is_empty() => write!(f, " * {path}"),
            Some(path) => write!(f, " {} {path}", self.methods.join(",")),
            None => Ok(()),
        }
    }
}

/// One entry of `egress`: `HOST[:PORT]`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EgressRule {
    /// In lower case: a name, `*.` and a suffix, an IPv4 address or range, `localhost` for the
    /// node's loopback ports, or `*` for every host outside the cluster.
    pub host: String,
    /// `None` means all ports.
    pub port: Option<u16>,
}

impl EgressRule {
    /// Returns the address and the prefix length, if `host` is an address or a range.
    #[must_use]
    pub fn network(&self) -> Option<(Ipv4Addr, u8)> {
        let (address, length) = self.host.split_once('/').unwrap_or((&self.host, "32"));
        Some((address.parse().ok()?, length.parse().ok().filter(|length| *length <= 32)?))
    }
}

/// Formats the rule in manifest syntax.
impl fmt::Display for EgressRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.host)?;
        self.port.iter().try_for_each(|port| write!(f, ":{port}"))
    }
}
