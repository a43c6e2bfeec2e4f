//! Chooses the kind, ports and names of a service's objects.

use std::collections::BTreeMap;

use synod_oci::Digest;
use synod_spec::{App, Kind, Port, Protocol, Resilience, Route, Service, TemplateSegment};

use crate::ObjectKind;

/// The methods that an `HTTPRoute` can match.
pub(crate) const HTTP_METHODS: [&str; 9] =
    ["CONNECT", "DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT", "TRACE"];

#[must_use]
pub fn workload_kind(service: &Service) -> ObjectKind {
    if service.kind == Kind::Task {
        ObjectKind::Job
    } else if service.place.per_node {
        ObjectKind::DaemonSet
    } else if service.has_local_data() || uses_slot(service) || service.singleton {
        ObjectKind::StatefulSet
    } else {
        ObjectKind::Deployment
    }
}

/// Returns the number of each port by name. The Pods and the Service have the same numbers.
#[must_use]
pub fn port_numbers(service: &Service) -> BTreeMap<String, u16> {
    service.ports.iter().map(|port| (port.name.clone(), service.static_port(port))).collect()
}

/// Returns whether other services call the port through the gateways, which apply its policies, its
/// routes with `for` and the weights of its rollouts, and count its requests.
/// A gateway would hide the caller from a mesh.
#[must_use]
pub fn uses_gateway(app: &App, service: &Service, port: &Port) -> bool {
    let mut attached = app.routes.values().filter_map(|route| route.attached_to.as_ref());
    app.mesh.is_none()
        && port.protocol != Protocol::Tcp
        && (service.resilience != Resilience::default()
            || service.rollout.is_some()
            || scales_by_requests(service)
            || attached.any(|to| to.service == service.name && to.port == port.name))
}

pub(crate) fn scales_by_requests(service: &Service) -> bool {
    service.autoscale.is_some_and(|settings| settings.requests_per_hour.is_some())
}

/// Returns the name of a meshed service's `ServiceAccount`. Linkerd needs a DNS label, and the hash
/// keeps `a-b/c` and `a/b-c` apart.
pub(crate) fn service_account(app: &str, service: &str) -> String {
    format!("{:.52}-{}", format!("{app}-{service}"), short_hash(&[app, service]))
}

pub(crate) fn uses_slot(service: &Service) -> bool {
    service.segments().any(|segment| *segment == TemplateSegment::InstanceSlot)
}

/// Returns the routes that need a Service: `tcp` routes, and those that a service refers to.
pub(crate) fn addressed_routes(app: &App) -> impl Iterator<Item = &Route> {
    app.routes.values().filter(|candidate| {
        let mut segments = app.services.values().flat_map(Service::segments);
        candidate.is_tcp()
            || segments.any(
                |it| matches!(it, TemplateSegment::Route { route, .. } if *route == candidate.name),
            )
    })
}

/// Returns the name of the Service for the ports that `publish` opens to other machines.
pub(crate) fn public_service(service: &Service) -> String {
    format!("{}-public", service.name)
}

pub(crate) fn find_port<'a>(
    app: &'a App,
    service: &str,
    port: &str,
) -> Option<(&'a Service, &'a Port)> {
    let service = app.services.get(service)?;
    Some((service, service.ports.iter().find(|candidate| candidate.name == port)?))
}

/// Returns whether `name` is an RFC 1035 label, as the name of a Service must be.
pub(crate) fn is_label(name: &str) -> bool {
    name.len() <= 63
        && name.starts_with(|c: char| c.is_ascii_lowercase())
        && !name.ends_with('-')
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
}

pub(crate) fn short_hash(parts: &[&str]) -> String {
    format!("{:.10}", Digest::of(parts.join("\0").as_bytes()).hex())
}

/// Returns the name of the Secret that the user of an export creates.
pub(crate) fn exported_secret(app: &App) -> String {
    format!("{}-secrets", app.name)
}

pub(crate) fn secret_key(name: &str, previous: bool) -> String {
    format!("{name}{}", if previous { ".previous" } else { "" })
}

#[derive(Clone, Copy)]
pub(crate) struct NumericUser {
    pub(crate) uid: u32,
    pub(crate) gid: Option<u32>,
}

impl NumericUser {
    pub(crate) const REMEDY: &str = "Kubernetes takes only numbers; write it as \"1000:1000\"";

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let number = |text: &str| if text == "root" { Some(0) } else { text.parse().ok() };
        Some(match text.split_once(':') {
            Some((user, group)) => Self { uid: number(user)?, gid: Some(number(group)?) },
            None => Self { uid: number(text)?, gid: None },
        })
    }
}
