//! Renders `NetworkPolicy` objects. A rule without peers or ports matches all of them.

use std::net::Ipv4Addr;

use serde_json::{Value, json};
use synod_spec::EgressRule;

use super::grants::{Caller, MeshTarget};
use super::{MeshProvider, MeshRenderer};
use crate::render::{RenderMode, labels};
use crate::{ObjectKind, names};

impl MeshRenderer<'_> {
    pub(super) fn ingress_policies(&mut self, targets: &[MeshTarget<'_>]) {
        // This policy also covers the Pods of a removed service while they terminate.
        let (app, kind) = (self.app, ObjectKind::NetworkPolicy);
        let spec = json!({ "podSelector": self.selector(None), "policyTypes": ["Ingress"] });
        self.add(kind, &app.name, spec);
        for MeshTarget { service, grants } in targets {
            let rules = grants.iter().map(|(scope, callers)| {
                let from: Option<Value> = callers.iter().map(|caller| self.peer(caller)).collect();
                json!({ "from": from, "ports": [scope.port.map(tcp_port)] })
            });
            let spec = json!({
                "podSelector": self.selector(Some(&service.name)),
                "policyTypes": ["Ingress"],
                "ingress": rules.collect::<Value>(),
            });
            self.add(kind, &self.name(&service.name), spec);
        }
    }

    fn peer(&self, caller: &Caller) -> Option<Value> {
        let labels = match caller {
            Caller::Anyone => return None,
            Caller::App(app) => labels(self.mode, app, None),
            Caller::Gateways => json!({ names::COMPONENT_LABEL: "gateway" }),
            Caller::Servers => json!({ names::COMPONENT_LABEL: "server" }),
            Caller::Service { app, name } => labels(self.mode, app, Some(name)),
        };
        Some(json!({ "podSelector": { "matchLabels": labels } }))
    }

    pub(super) fn egress_policy(&mut self, service: &str, rules: &[EgressRule]) {
        let key = format!("service.{service}.egress");
        if self.is_audit {
            let remedy = "needs a NetworkPolicy, which has no audit mode; add it with mesh = true";
            return self.refuse(key, remedy);
        }
        let mut egress = self.internal_egress();
        for rule in rules {
            let ranges = match rule.network() {
                Some((address, length)) => {
                    let mask = u32::MAX.checked_shl(32 - u32::from(length)).unwrap_or(0);
                    vec![format!("{}/{length}", Ipv4Addr::from(u32::from(address) & mask))]
                }
                None if rule.host == "*" => vec!["0.0.0.0/0".to_owned(), "::/0".to_owned()],
                None => {
                    let remedy = "NetworkPolicies know only addresses; write an address or a range";
                    self.refuse(&key, format!("\"{rule}\": {remedy}"));
                    continue;
                }
            };
            let to: Value = ranges.iter().map(|it| json!({ "ipBlock": { "cidr": it } })).collect();
            egress.push(json!({ "to": to, "ports": [rule.port.map(tcp_port)] }));
        }
        let selector = self.selector(Some(service));
        let spec = json!({ "podSelector": selector, "policyTypes": ["Egress"], "egress": egress });
        self.add(ObjectKind::NetworkPolicy, &format!("{}.egress", self.name(service)), spec);
    }

    /// Opens the Pods of apps and of Synod, the mesh's control plane, and DNS. A cluster's resolver
    /// may be a Pod or a node's own address, so no peer can describe it.
    fn internal_egress(&self) -> Vec<Value> {
        let has_label = |key| json!({ "matchExpressions": [{ "key": key, "operator": "Exists" }] });
        let own_pods = match self.mode {
            RenderMode::Export => has_label("app.kubernetes.io/part-of"),
            RenderMode::Managed => {
                json!({ "matchLabels": { names::MANAGED_BY_LABEL: names::MANAGER } })
            }
        };
        let control_plane = match self.provider {
            MeshProvider::Istio => Some(json!({ "matchLabels": { "app": "istiod" } })),
            MeshProvider::Linkerd => Some(has_label("linkerd.io/control-plane-component")),
            MeshProvider::NetworkPolicy => None,
        };
        let control_plane =
            control_plane.map(|pods| json!({ "namespaceSelector": {}, "podSelector": pods }));
        vec![
            json!({ "to": [{ "podSelector": own_pods }, control_plane] }),
            json!({ "ports": [{ "protocol": "UDP", "port": 53 }, tcp_port(53)] }),
        ]
    }
}

fn tcp_port(number: u16) -> Value {
    json!({ "protocol": "TCP", "port": number })
}
