//! Renders Services, and the addresses at which Pods reach them.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use synod_spec::{App, EndpointPart, Kind, Port, Protocol, Route, RouteAction, Service};

use super::{RenderMode, ServiceRenderer, labels, object, remove_unset};
use crate::shape::{
    addressed_routes, find_port, is_label, public_service, short_hash, uses_gateway,
};
use crate::{Installation, MeshProvider, ObjectKind, names};

/// Returns the Services of an app's `tcp` routes, and of the routes that its services refer to.
#[must_use]
pub fn render_routes(app: &App, installation: &Installation) -> Vec<Value> {
    let labels = labels(RenderMode::Managed, &app.name, None);
    let render = |route: &Route| {
        let mut body = gateway_service(route_port(route));
        if route.is_tcp() {
            make_public(&mut body, installation);
        }
        let name = names::route_service(&app.name, &route.name);
        let mut service = object(ObjectKind::Service, &name, &labels, body);
        remove_unset(&mut service);
        service
    };
    addressed_routes(app).map(render).collect()
}

/// Returns the URLs at which Pods reach an app's services, by service and port.
#[must_use]
pub fn service_urls(app: &App) -> BTreeMap<String, BTreeMap<String, String>> {
    let urls = |service: &Service| {
        let ports = service.ports.iter().map(|port| {
            let endpoint = port_endpoint(RenderMode::Managed, app, service, port);
            (port.name.clone(), endpoint.part(EndpointPart::Url))
        });
        (service.name.clone(), ports.collect())
    };
    app.services.values().map(urls).collect()
}

pub(super) fn port_endpoint(
    mode: RenderMode,
    app: &App,
    service: &Service,
    port: &Port,
) -> Endpoint<'static> {
    let (host, number) = if is_proxied(mode, app, service, port) {
        (names::gateway_service(&service.name, &port.name), names::INTERNAL_PORT)
    } else {
        (service.name.clone(), service.static_port(port))
    };
    Endpoint { scheme: service.url_scheme(port), host, port: number, path: "" }
}

fn is_proxied(mode: RenderMode, app: &App, service: &Service, port: &Port) -> bool {
    mode == RenderMode::Managed && uses_gateway(app, service, port)
}

pub(super) struct Endpoint<'a> {
    scheme: &'a str,
    host: String,
    port: u16,
    path: &'a str,
}

impl Endpoint<'_> {
    pub(super) fn part(&self, part: EndpointPart) -> String {
        let Self { scheme, host, port, path } = self;
        match part {
            EndpointPart::Host => host.clone(),
            EndpointPart::Port => port.to_string(),
            EndpointPart::Url => format!("{scheme}://{host}:{port}{path}"),
        }
    }
}

impl ServiceRenderer<'_> {
    pub(super) fn services(&self) -> Vec<Value> {
        let service = self.service;
        if service.kind == Kind::Task {
            return Vec::new();
        }
        let ports = service
            .ports
            .iter()
            .map(|port| self.service_port(&port.name, service.static_port(port), port));
        let body = json!({ "spec": {
            "selector": self.labels(),
            "ports": ports.collect::<Value>(),
            // Without declared ports, the name resolves to the Pods, so that any port works.
            "clusterIP": service.ports.is_empty().then_some("None"),
        } });
        let own_names = [&service.name]
            .into_iter()
            .chain(&self.container.aliases)
            .filter(|name| is_label(name));
        let mut objects: Vec<_> =
            own_names.map(|name| self.object(ObjectKind::Service, name, body.clone())).collect();
        for port in
            service.ports.iter().filter(|port| is_proxied(self.mode, self.app, service, port))
        {
            let name = names::gateway_service(&service.name, &port.name);
            objects.push(self.object(
                ObjectKind::Service,
                &name,
                gateway_service(names::INTERNAL_PORT),
            ));
        }
        objects.extend(self.published_ports());
        objects
    }

    pub(super) fn service_endpoint(&self, service: &Service, port: &Port) -> Endpoint<'static> {
        port_endpoint(self.mode, self.app, service, port)
    }

    /// An export has no internal address for a route, so it uses the public one.
    pub(super) fn route_endpoint<'a>(&self, route: &'a Route) -> Endpoint<'a> {
        let target = route.to.first().filter(|_| route.is_tcp());
        let target = target.and_then(|target| find_port(self.app, &target.service, &target.port));
        let path =
            if route.conditions.exact { &route.path } else { route.path.trim_end_matches('/') };
        let (scheme, host, port) = match (self.mode, target) {
            (RenderMode::Export, Some((service, port))) => {
                return self.service_endpoint(service, port);
            }
            (RenderMode::Export, None) if route.tls.is_some() => ("https", route.host.clone(), 443),
            (RenderMode::Export, None) => ("http", route.host.clone(), 80),
            (RenderMode::Managed, _) => (
                target.map_or("http", |(service, port)| service.url_scheme(port)),
                names::route_service(&self.app.name, &route.name),
                route_port(route),
            ),
        };
        Endpoint { scheme, host, port, path }
    }

    /// The target is a name, because old and new Pods may have different numbers.
    fn service_port(&self, name: &str, number: u16, port: &Port) -> Value {
        // A sidecar would otherwise guess the protocol, and wait for a client that sends nothing.
        let protocol = match (port.protocol, self.sidecar()) {
            (Protocol::Grpc, _) => Some("kubernetes.io/h2c"),
            (_, None) => None,
            (Protocol::Http, Some(_)) => Some("http"),
            (Protocol::Tcp, Some(MeshProvider::Linkerd)) => Some("linkerd.io/opaque"),
            (Protocol::Tcp, Some(_)) => Some("tcp"),
        };
        json!({ "name": name, "port": number, "targetPort": container_port_name(port), "appProtocol": protocol })
    }

    fn published_ports(&self) -> Option<Value> {
        let mut ports = BTreeMap::new();
        for port in &self.service.ports {
            for address in port.publish.iter().filter(|address| address.ip().is_unspecified()) {
                let number = address.port();
                ports.insert(number, self.service_port(&format!("port-{number}"), number, port));
            }
        }
        let mut body = json!({ "spec": { "selector": self.labels(), "ports": Vec::from_iter(ports.values()) } });
        make_public(&mut body, self.installation);
        (!ports.is_empty())
            .then(|| self.object(ObjectKind::Service, &public_service(self.service), body))
    }
}

/// Returns a name that is valid for a container's port.
pub(super) fn container_port_name(port: &Port) -> String {
    if is_label(&port.name) && port.name.len() <= 15 && !port.name.contains("--") {
        port.name.clone()
    } else {
        format!("port-{}", short_hash(&[&port.name]))
    }
}

fn route_port(route: &Route) -> u16 {
    if let RouteAction::Tcp { port } = route.action { port } else { names::INTERNAL_PORT }
}

fn gateway_service(port: u16) -> Value {
    json!({ "spec": {
        "selector": { names::COMPONENT_LABEL: "gateway" },
        "ports": [{ "port": port, "targetPort": port }],
    } })
}

fn make_public(service: &mut Value, installation: &Installation) {
    let kind = installation.service_type.as_deref().unwrap_or("LoadBalancer");
    service["spec"]["type"] = kind.into();
    // `Local` keeps the client's address.
    service["spec"]["externalTrafficPolicy"] = (kind != "ClusterIP").then_some("Local").into();
}
