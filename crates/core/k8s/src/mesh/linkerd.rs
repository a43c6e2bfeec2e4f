//! Renders Linkerd's policies.

mod request_match;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use synod_spec::{Health, Port, ProbeAction, Protocol, Service};

use self::request_match::RequestMatch;
use super::MeshRenderer;
use super::grants::{Caller, MeshTarget};
use crate::ObjectKind;
use crate::shape::{HTTP_METHODS, short_hash};

const GRPC_PROBE_PATH: &str = "/grpc.health.v1.Health/Check";

type RouteCallers = BTreeMap<RequestMatch, BTreeSet<Caller>>;

impl MeshRenderer<'_> {
    pub(super) fn linkerd(&mut self, target: &MeshTarget<'_>) {
        let service = target.service;
        for port in &service.ports {
            let number = service.static_port(port);
            let (mut callers, mut routes) = (BTreeSet::new(), self.probe_routes(service, port));
            let grants = target.grants.iter();
            for (scope, granted) in grants.filter(|(it, _)| it.port.is_none_or(|it| it == number)) {
                let Some(path) = &scope.path else {
                    callers.extend(granted.iter().cloned());
                    continue;
                };
                let methods = scope.methods.iter().cloned().map(Some);
                for method in methods.chain(scope.methods.is_empty().then_some(None)) {
                    let request = RequestMatch { method, path: path.clone() };
                    routes.entry(request).or_default().extend(granted.iter().cloned());
                }
            }
            let name = format!("{}.{number}", self.name(&service.name));
            let spec = json!({
                "podSelector": self.selector(Some(&service.name)),
                "port": number,
                // With `gRPC`, Linkerd would ignore the HTTPRoutes.
                "proxyProtocol": match port.protocol {
                    Protocol::Grpc => "HTTP/2",
                    Protocol::Http => "HTTP/1",
                    Protocol::Tcp => "opaque",
                },
                "accessPolicy": if self.is_audit { "audit" } else { "deny" },
            });
            self.add(ObjectKind::LinkerdServer, &name, spec);
            self.authorize(ObjectKind::LinkerdServer, &name, &callers);
            self.http_routes(service, &name, routes);
        }
    }

    /// Linkerd stops admitting the kubelet's probes by itself once a Server has a route.
    fn probe_routes(&mut self, service: &Service, port: &Port) -> RouteCallers {
        let Health { ready, live, start } = &service.health;
        let mut routes = RouteCallers::new();
        for (key, probe) in [("ready", ready), ("live", live), ("start", start)] {
            let key = format!("service.{}.health.{key}", service.name);
            let (method, path) = match probe.as_ref().map(|probe| &probe.action) {
                Some(ProbeAction::Grpc { port: name, .. }) if *name == port.name => {
                    ("POST", GRPC_PROBE_PATH)
                }
                Some(ProbeAction::Http { port: name, path }) if *name == port.name => {
                    ("GET", path.split('?').next().unwrap_or(path))
                }
                Some(ProbeAction::Tcp { .. }) => {
                    let remedy = "Linkerd's proxy accepts every connection, so a tcp probe (the \
                        default) always passes; set an http, grpc or exec probe";
                    self.refuse(key, remedy);
                    continue;
                }
                _ => continue,
            };
            let protocol = if method == "GET" { Protocol::Http } else { Protocol::Grpc };
            if port.protocol != protocol || path.contains('*') {
                let remedy = "Linkerd needs the probe's protocol on its port, and a path without *";
                self.refuse(key, remedy);
                continue;
            }
            let request = RequestMatch { method: Some(method.to_owned()), path: path.to_owned() };
            routes.insert(request, [Caller::Anyone].into());
        }
        routes
    }

    /// Linkerd checks a request against only one route, so a route also gets the callers of the
    /// broader routes that it takes requests from.
    fn http_routes(&mut self, service: &Service, server: &str, mut routes: RouteCallers) {
        let key = format!("allow.{}", service.name);
        routes.retain(|RequestMatch { method, .. }, _| {
            let unknown = method.as_deref().filter(|method| !HTTP_METHODS.contains(method));
            if let Some(method) = unknown {
                self.refuse(&key, format!("Linkerd cannot match the method {method}; write *"));
            }
            unknown.is_none()
        });
        if !routes.is_empty() {
            // A request without a route would get 404, even from a caller of the whole port.
            routes.entry(RequestMatch { method: None, path: "/**".to_owned() }).or_default();
        }
        let effective_callers = |request: &RequestMatch| {
            let broader = routes.iter().filter(|(it, _)| *it == request || request.refines(it));
            BTreeSet::from_iter(broader.flat_map(|(_, callers)| callers.iter().cloned()))
        };
        for request in routes.keys() {
            let callers = effective_callers(request);
            let mut conflicts =
                routes.keys().filter(|other| *other < request && request.ties(other));
            if let Some(other) = conflicts.find(|other| effective_callers(other) != callers) {
                let remedy = format!(
                    "\"{other}\" and \"{request}\" overlap, and Linkerd applies only one of them; \
                     separate the paths, or give both the same callers"
                );
                self.refuse(&key, remedy);
            }
            let name = format!("{server}.{}", short_hash(&[&request.to_string()]));
            let spec = json!({
                "parentRefs": [reference(ObjectKind::LinkerdServer, server)],
                "rules": [{ "matches": [request.to_json()] }],
            });
            self.add(ObjectKind::LinkerdHttpRoute, &name, spec);
            self.authorize(ObjectKind::LinkerdHttpRoute, &name, &callers);
        }
    }

    fn authorize(&mut self, kind: ObjectKind, name: &str, callers: &BTreeSet<Caller>) {
        if callers.is_empty() {
            return;
        }
        let mut required = Vec::new();
        if !callers.contains(&Caller::Anyone) {
            let accounts = callers.iter().filter_map(Caller::service_account);
            let accounts = accounts.map(|name| json!({ "kind": "ServiceAccount", "name": name }));
            let spec = json!({ "identityRefs": accounts.collect::<Value>() });
            self.add(ObjectKind::LinkerdMeshTlsAuthentication, name, spec);
            required.push(reference(ObjectKind::LinkerdMeshTlsAuthentication, name));
        }
        let spec = json!({ "targetRef": reference(kind, name) });
        // The schema requires the list even if it is empty, and `add` would remove it.
        self.add(ObjectKind::LinkerdAuthorizationPolicy, name, spec)["spec"]["requiredAuthenticationRefs"] =
            required.into();
    }
}

fn reference(kind: ObjectKind, name: &str) -> Value {
    json!({ "group": kind.group(), "kind": kind.to_string(), "name": name })
}
