//! Renders Istio's policies.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use synod_spec::{Kind, Protocol, Service};

use super::MeshRenderer;
use super::grants::{CallScope, Caller, MeshTarget};
use crate::ObjectKind;
use crate::render::RenderMode;

impl MeshRenderer<'_> {
    pub(super) fn istio(&mut self, targets: &[MeshTarget<'_>]) {
        // This policy also covers the Pods of a removed service while they terminate.
        let app = self.app;
        self.authorization_policy(&app.name, None, &[]);
        for target in targets {
            let service = &*target.service.name;
            let rules = target.grants.iter().map(|(scope, callers)| rule(scope, callers));
            self.authorization_policy(&self.name(service), Some(service), &Vec::from_iter(rules));
            self.peer_authentication(target);
            self.pod_service(target.service);
        }
    }

    fn authorization_policy(&mut self, name: &str, service: Option<&str>, rules: &[Value]) {
        let spec = json!({ "selector": self.selector(service), "action": "ALLOW", "rules": rules });
        let is_audit = self.is_audit;
        let policy = self.add(ObjectKind::IstioAuthorizationPolicy, name, spec);
        if is_audit {
            policy["metadata"]["annotations"]["istio.io/dry-run"] = "true".into();
        }
    }

    fn peer_authentication(&mut self, MeshTarget { service, grants }: &MeshTarget<'_>) {
        let open = grants.iter().filter(|(_, callers)| callers.contains(&Caller::Anyone));
        let open_ports: Option<Vec<_>> = open.map(|(scope, _)| scope.port).collect();
        let permissive = json!({ "mode": "PERMISSIVE" });
        let mut spec =
            json!({ "selector": self.selector(Some(&service.name)), "mtls": permissive });
        if let Some(ports) = open_ports.filter(|_| !self.is_audit) {
            spec["mtls"]["mode"] = "STRICT".into();
            for port in ports {
                spec["portLevelMtls"][port.to_string()] = permissive.clone();
            }
        }
        self.add(ObjectKind::IstioPeerAuthentication, &self.name(&service.name), spec);
    }

    /// Synod calls a Pod's address with any `Host`. Istio uses mutual TLS for that only if a
    /// headless Service lists the address, on a port that is not marked as HTTP.
    fn pod_service(&mut self, service: &Service) {
        if self.mode == RenderMode::Export || service.kind == Kind::Task || service.ports.is_empty()
        {
            return;
        }
        let ports = service.ports.iter().map(|port| {
            let number = service.static_port(port);
            let protocol = (port.protocol == Protocol::Tcp).then_some("tcp");
            json!({ "name": format!("port-{number}"), "port": number, "appProtocol": protocol })
        });
        let spec = json!({
            "selector": self.selector(Some(&service.name))["matchLabels"],
            "clusterIP": "None",
            // The proxies must know a Pod before Synod sends it the first request.
            "publishNotReadyAddresses": true,
            "ports": ports.collect::<Value>(),
        });
        self.add(ObjectKind::Service, &format!("{}-mesh", service.name), spec);
    }
}

fn rule(CallScope { port, methods, path }: &CallScope, callers: &BTreeSet<Caller>) -> Value {
    // A source holds at most 16 accounts, so each has its own.
    let source = |account| json!({ "source": { "serviceAccounts": [account] } });
    let from = callers.iter().filter_map(Caller::service_account).map(source);
    let operation = |port: u16| {
        let paths = path.as_deref().map(path_templates);
        json!({ "operation": { "ports": [port.to_string()], "methods": methods, "paths": paths } })
    };
    json!({
        "from": (!callers.contains(&Caller::Anyone)).then(|| from.collect::<Value>()),
        "to": [port.map(operation)],
    })
}

fn path_templates(pattern: &str) -> Vec<String> {
    let template = |path: &str| path.replace('*', "{*}");
    match pattern.strip_suffix("/**").map(template) {
        None => vec![template(pattern)],
        Some(root) if root.is_empty() => vec!["/*".to_owned()],
        // `/a/{**}` does not match `/a`.
        Some(prefix) => vec![format!("{prefix}/{{**}}"), prefix],
    }
}
