//! Counts of the calls between identities.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Callers choose hosts, ports and paths, so a log needs limits.
const EDGES_MAX: usize = 10_000;
const OPEN_ENDED_PER_CALLER_MAX: usize = 200;

/// The calls that have one [`EdgeKey`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MeshEdge {
    pub key: EdgeKey,
    /// Requests on HTTP and gRPC ports, and connections on other ports.
    pub count: u64,
    /// The part of `count` that went to another node, and so used mutual TLS.
    pub encrypted: u64,
    /// The rule that did not allow the last call. Empty for an allowed edge.
    pub reason: String,
    /// The time of the last call, in Unix milliseconds.
    pub last_ms: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct EdgeKey {
    /// A [`MeshIdentity`](crate::MeshIdentity).
    pub caller: String,
    /// `APP/SERVICE` or `APP/route.NAME`. A host outside the mesh has no slash.
    pub target: String,
    /// A port's name or number; empty for a route.
    pub port: String,
    pub verdict: EdgeVerdict,
    /// `METHOD PATH` of a request that no rule allows. Empty otherwise, and past the log's limit.
    pub request: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EdgeVerdict {
    #[default]
    Allowed,
    Denied,
    /// No rule allows the call, and it went through because the app is in audit mode.
    WouldDeny,
}

impl EdgeKey {
    /// Returns whether the target is a host outside the mesh.
    #[must_use]
    pub fn is_egress(&self) -> bool {
        !self.target.contains('/')
    }

    /// Returns whether the caller chose a part of the key, instead of a manifest.
    fn is_open_ended(&self) -> bool {
        !self.request.is_empty() || self.port.starts_with(|it: char| it.is_ascii_digit())
    }
}

/// A bounded sum of edges.
#[derive(Clone, Debug, Default)]
pub struct EdgeLog {
    edges: BTreeMap<EdgeKey, MeshEdge>,
    /// The number of open-ended keys of each caller.
    open_ended: BTreeMap<String, usize>,
}

impl EdgeLog {
    /// Adds the counts of `edge`. Past a caller's limit, new requests count as an empty one, and new
    /// hosts and port numbers as `*`. A full log drops its oldest edge.
    pub fn add(&mut self, mut edge: MeshEdge) {
        if !self.edges.contains_key(&edge.key) && edge.key.is_open_ended() {
            let used = self.open_ended.entry(edge.key.caller.clone()).or_default();
            if *used < OPEN_ENDED_PER_CALLER_MAX {
                *used += 1;
            } else {
                generalize(&mut edge.key);
            }
        }
        if let Some(known) = self.edges.get_mut(&edge.key) {
            known.count += edge.count;
            known.encrypted += edge.encrypted;
            if edge.last_ms >= known.last_ms {
                (known.last_ms, known.reason) = (edge.last_ms, edge.reason);
            }
            return;
        }
        if self.edges.len() >= EDGES_MAX {
            let oldest = self.edges.values().map(|edge| edge.last_ms).min();
            self.retain(|edge| Some(edge.last_ms) != oldest);
        }
        self.edges.insert(edge.key.clone(), edge);
    }

    pub fn retain(&mut self, mut keep: impl FnMut(&MeshEdge) -> bool) {
        self.edges.retain(|key, edge| {
            let is_kept = keep(edge);
            if !is_kept
                && key.is_open_ended()
                && let Some(used) = self.open_ended.get_mut(&key.caller)
            {
                *used = used.saturating_sub(1);
            }
            is_kept
        });
    }

    pub fn edges(&self) -> impl Iterator<Item = &MeshEdge> {
        self.edges.values()
    }

    #[must_use]
    pub fn into_edges(self) -> Vec<MeshEdge> {
        self.edges.into_values().collect()
    }
}

fn generalize(key: &mut EdgeKey) {
    key.request.clear();
    if key.is_egress() {
        key.target = "*".to_owned();
    }
    if key.is_open_ended() {
        key.port = "*".to_owned();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_caller_cannot_fill_the_log() {
        let mut log = EdgeLog::default();
        let mut add = |caller: &str, target: String, port: String, request: String| {
            let key =
                EdgeKey { caller: caller.into(), target, port, request, ..Default::default() };
            log.add(MeshEdge { key, count: 1, ..Default::default() });
        };
        for n in 0..1000 {
            add("shop/scan", "shop/db".into(), n.to_string(), String::new());
            add("shop/scan", "shop/web".into(), "http".into(), format!("GET /{n}"));
            add("shop/scan", format!("host-{n}"), "443".into(), String::new());
        }
        add("shop/web", "shop/db".into(), "http".into(), "GET /a".into());
        assert_eq!(log.edges().count(), OPEN_ENDED_PER_CALLER_MAX + 4);
        assert_eq!(log.edges().map(|edge| edge.count).sum::<u64>(), 3001);
        assert_eq!(log.edges().last().unwrap().key.request, "GET /a");
    }
}
