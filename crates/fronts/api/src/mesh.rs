//! An app's mesh rules, and the calls that the mesh has seen.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::MissingNodes;

/// An app's rules, and the calls to and from it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MeshReport {
    pub app: String,
    pub mode: MeshReportMode,
    /// Whether Synod sees the calls. On Kubernetes it does not.
    pub is_observed: bool,
    /// The time of this report, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// By `SERVICE` or `route.NAME`. An app outside the mesh has the rules that it would get.
    pub rules: BTreeMap<String, MeshTargetRules>,
    /// The `egress` lists, by service.
    pub egress: BTreeMap<String, Vec<String>>,
    /// The sums of all nodes, ordered by caller and target.
    pub edges: Vec<MeshCalls>,
    pub suggestion: MeshSuggestion,
    /// A sentence about each node of a cluster that did not respond, by name.
    pub missing_nodes: MissingNodes,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum MeshReportMode {
    #[default]
    Off,
    Audit,
    Enforce,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MeshTargetRules {
    /// False if `[allow]` lists the target.
    pub is_derived: bool,
    /// In manifest syntax.
    pub allow: Vec<String>,
}

/// The calls with the same caller, target, port, verdict and request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MeshCalls {
    /// `APP/SERVICE`, `APP/route.NAME`, `APP/saga.NAME`, `APP/subscription.NAME` or `node.NAME`.
    pub caller: String,
    /// `APP/SERVICE`, `APP/route.NAME`, or a host outside the mesh, which has no slash.
    pub target: String,
    /// A port's name or number. Empty for a route.
    pub port: String,
    pub verdict: MeshVerdict,
    /// `METHOD PATH` of a request that no rule allowed, or empty.
    pub request: String,
    /// Requests on HTTP and gRPC ports, and connections on other ports.
    pub count: u64,
    /// The part of `count` that went to another node, with mutual TLS.
    pub encrypted: u64,
    /// The time of the last call, in milliseconds since the Unix epoch.
    pub last_ms: u64,
    /// The rule that did not allow the last call, or empty.
    pub reason: String,
    /// Whether no rule allowed the calls, and none does now.
    pub lacks_rule: bool,
    /// The entry of `[allow]` or `egress` that would allow the calls, if one can be derived.
    pub missing_rule: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum MeshVerdict {
    #[default]
    Allowed,
    Denied,
    WouldDeny,
}

/// The lists that the calls without a rule need. Each includes the current entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MeshSuggestion {
    /// By `SERVICE` or `route.NAME`.
    pub allow: BTreeMap<String, Vec<String>>,
    /// By service.
    pub egress: BTreeMap<String, Vec<String>>,
    /// The calls that got no rule, each with the reason.
    pub skipped: Vec<String>,
    /// All of the above in manifest syntax.
    pub toml: String,
}

impl MeshReport {
    /// Returns whether the next such call would be denied, or reported, like the last one.
    #[must_use]
    pub fn still_denies(&self, calls: &MeshCalls) -> bool {
        // Audit mode lets every call to this app through. It still denies some hosts.
        let is_audited = self.mode == MeshReportMode::Audit
            && calls.target.split_once('/').is_some_and(|(app, _)| app == self.app);
        calls.lacks_rule && !(is_audited && calls.verdict == MeshVerdict::Denied)
    }
}

impl MeshCalls {
    /// Returns whether the target is a host outside the mesh.
    #[must_use]
    pub fn is_egress(&self) -> bool {
        !self.target.contains('/')
    }

    /// Describes how the calls reached their target. Returns `None` unless the mesh carried them.
    #[must_use]
    pub fn transport(&self) -> Option<&'static str> {
        (self.verdict != MeshVerdict::Denied && !self.is_egress()).then_some(match self.encrypted {
            0 => "local",
            encrypted if encrypted >= self.count => "encrypted",
            _ => "encrypted, local",
        })
    }
}
