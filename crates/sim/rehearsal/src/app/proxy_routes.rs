//! Rewrites an app so that its services call each other through the fault proxy.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use anyhow::{Context, Result};
use synod_agent::variable_name;
use synod_api::ServiceUrls;
use synod_client::AdminClient;
use synod_spec::{
    App, EndpointPart, Listener, Port, Protocol, Route, SagaAction, Service, Template,
    TemplateSegment,
};

use super::{LOAD, relay};
use crate::{CallEdge, CallerKind, EdgeUpstream, FaultProxy};

/// The destination of an HTTP call.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CallTarget {
    Route(String),
    Service(String, String),
}

/// The proxy's listen address for each caller and target.
pub struct ProxyRoutes(BTreeMap<(String, CallTarget), SocketAddr>);

impl CallTarget {
    fn from_listener(to: &Listener) -> Self {
        Self::Service(to.service.clone(), to.port.clone())
    }

    /// Returns the callee's name in the report.
    fn name(&self) -> &str {
        match self {
            Self::Route(name) | Self::Service(name, _) => name,
        }
    }

    /// Returns the key in the proxy's upstream map.
    fn key(&self) -> String {
        match self {
            Self::Route(route) => format!("route {route}"),
            Self::Service(service, port) => format!("service {service} {port}"),
        }
    }
}

impl ProxyRoutes {
    /// Opens a proxy listener for every possible caller and target in `app`.
    pub async fn open(app: &App, proxy: &FaultProxy) -> Result<Self> {
        let mut routes = BTreeMap::new();
        for (from, target) in call_edges(app) {
            let (to, key) = (target.name().to_owned(), target.key());
            let caller = match from.as_str() {
                LOAD => CallerKind::Load,
                service if app.services.contains_key(service) => CallerKind::Service,
                _ => CallerKind::Synod,
            };
            let edge = CallEdge { caller, from: from.clone(), to, target: key };
            let mut address =
                proxy.listen(edge).await.context("failed to open a port for the fault proxy")?;
            if app.services.get(&from).is_some_and(Service::has_private_network) {
                address.set_ip(synod_netns::HOST_ADDRESS.into());
            }
            routes.insert((from, target), address);
        }
        Ok(Self(routes))
    }

    /// Returns a copy of `app` whose service calls, event deliveries and saga steps all go through
    /// the proxy.
    pub fn rewrite_app(&self, app: &App) -> Result<App> {
        let mut rewritten = app.clone();
        for service in rewritten.services.values_mut() {
            let rewrite_template = |text: &Template| {
                let segments = text
                    .segments
                    .iter()
                    .map(|segment| self.rewrite_segment(app, &service.name, segment));
                Template { segments: segments.collect() }
            };
            service.run = service.run.iter().map(rewrite_template).collect();
            service.env = service
                .env
                .iter()
                .map(|(name, value)| (name.clone(), rewrite_template(value)))
                .collect();
            if let Some(container) = &mut service.container {
                container
                    .entrypoint
                    .iter_mut()
                    .flatten()
                    .for_each(|text| *text = rewrite_template(text));
                // This entry opens the host's loopback ports, where the proxy listens.
                container.hosts.insert("rehearsal.internal".to_owned(), "host".to_owned());
                if container.without_discovery_env {
                    continue;
                }
            }
            for (name, value) in self.environment(app, &service.name) {
                service.env.entry(name).or_insert_with(|| Template::literal(&value));
            }
        }
        let mut forwards = BTreeMap::new();
        for (index, (from, to)) in delivery_targets(&mut rewritten).into_iter().enumerate() {
            let Some(address) = self.0.get(&(from, CallTarget::from_listener(to))) else {
                continue;
            };
            (to.service, to.port) = (relay::SERVICE.to_owned(), format!("way-{index}"));
            forwards.insert(to.port.clone(), *address);
        }
        if !forwards.is_empty() {
            rewritten
                .services
                .insert(relay::SERVICE.to_owned(), relay::service(&app.path, &forwards)?);
        }
        Ok(rewritten)
    }

    /// Returns the service discovery variables for the caller `from`.
    pub fn environment(&self, app: &App, from: &str) -> BTreeMap<String, String> {
        let mut variables = BTreeMap::new();
        for (service, port) in app.services.values().filter_map(first_http_port) {
            let target = CallTarget::Service(service.name.clone(), port.name.clone());
            let Some(address) = self.0.get(&(from.to_owned(), target)) else { continue };
            let name = variable_name(&service.name);
            variables.insert(format!("{name}_URL"), format!("http://{address}"));
            variables.insert(format!("{name}_HOST"), address.ip().to_string());
            variables.insert(format!("{name}_PORT"), address.port().to_string());
        }
        variables
    }

    fn rewrite_segment(&self, app: &App, from: &str, segment: &TemplateSegment) -> TemplateSegment {
        let Some((target, part)) = target_of(segment) else { return segment.clone() };
        let Some(address) = self.0.get(&(from.to_owned(), target)) else { return segment.clone() };
        TemplateSegment::Literal(match (part, segment) {
            (EndpointPart::Host, _) => address.ip().to_string(),
            (EndpointPart::Port, _) => address.port().to_string(),
            (EndpointPart::Url, TemplateSegment::Route { route, .. }) => {
                let path = app.routes.get(route).map_or("", |route| &route.path);
                format!("http://{address}{}", path.trim_end_matches('/'))
            }
            (EndpointPart::Url, _) => format!("http://{address}"),
        })
    }
}

/// Returns all (caller, target) pairs: any caller may use each service's first port, plus the
/// targets that the manifest gives it.
fn call_edges(app: &App) -> BTreeSet<(String, CallTarget)> {
    let make_target = |(service, port): (&Service, &Port)| {
        CallTarget::Service(service.name.clone(), port.name.clone())
    };
    let mut edges = BTreeSet::new();
    for from in app.services.keys().map(String::as_str).chain([LOAD]) {
        let others = app.services.values().filter(|service| service.name != from);
        edges.extend(
            others.filter_map(first_http_port).map(|first| (from.to_owned(), make_target(first))),
        );
    }
    let mut app_copy = app.clone();
    let app_copy = delivery_targets(&mut app_copy).into_iter();
    edges.extend(app_copy.map(|(from, to)| (from, CallTarget::from_listener(to))));
    for service in app.services.values() {
        let targets = service.segments().filter_map(target_of);
        let http_targets = targets.map(|(target, _)| target).filter(|target| is_http(app, target));
        edges.extend(http_targets.map(|target| (service.name.clone(), target)));
    }
    edges
}

/// Returns the targets that Synod calls for subscriptions and saga steps, each with its caller name
/// in the report.
fn delivery_targets(app: &mut App) -> Vec<(String, &mut Listener)> {
    let subscriptions = app.subscriptions.values_mut();
    let subscriptions = subscriptions.filter_map(|subscription| {
        Some((format!("subscription {}", subscription.name), subscription.to.as_mut()?))
    });
    let mut listeners: Vec<_> = subscriptions.collect();
    for saga in app.sagas.values_mut() {
        for step in &mut saga.steps {
            let step_name = format!("{} of saga {}", step.name, saga.name);
            if let SagaAction::Call(to) = &mut step.action {
                listeners.push((format!("step {step_name}"), to));
            }
            listeners
                .extend(step.undo.as_mut().map(|to| (format!("undo of step {step_name}"), to)));
        }
    }
    listeners
}

fn target_of(segment: &TemplateSegment) -> Option<(CallTarget, EndpointPart)> {
    match segment {
        TemplateSegment::Route { route, part } => Some((CallTarget::Route(route.clone()), *part)),
        TemplateSegment::Service { service, port, part } => {
            Some((CallTarget::Service(service.clone(), port.clone()), *part))
        }
        _ => None,
    }
}

fn is_http(app: &App, target: &CallTarget) -> bool {
    let CallTarget::Service(service, port) = target else {
        return !app.routes.get(target.name()).is_some_and(Route::is_tcp);
    };
    let mut ports = app.services.get(service).into_iter().flat_map(|service| &service.ports);
    ports.any(|known| known.name == *port && known.protocol == Protocol::Http)
}

/// Returns the service's first port if that is HTTP.
fn first_http_port(service: &Service) -> Option<(&Service, &Port)> {
    let port = service.ports.first().filter(|port| port.protocol == Protocol::Http)?;
    Some((service, port))
}

/// Returns the running app's stable addresses as proxy upstreams, or `None` while any is missing.
pub async fn upstreams(
    app: &App,
    client: &AdminClient,
) -> Result<Option<BTreeMap<String, EdgeUpstream>>> {
    let addresses: ServiceUrls = client.addresses(&app.name).await;
    let health = client.show_health().await?;
    let mut upstreams = BTreeMap::new();
    for service in app.services.values() {
        for port in service.ports.iter().filter(|port| port.protocol == Protocol::Http) {
            let url = addresses.get(&service.name).and_then(|ports| ports.get(&port.name));
            let address = url.and_then(|url| url.strip_prefix("http://")?.parse().ok());
            let Some(address) = address else { return Ok(None) };
            let target = CallTarget::Service(service.name.clone(), port.name.clone());
            upstreams.insert(target.key(), EdgeUpstream { address, host: None });
        }
    }
    let gateway = SocketAddr::from(([127, 0, 0, 1], health.info.gateway_port));
    for route in app.routes.values() {
        // A wildcard host matches any name, so substitute an arbitrary one.
        let host = format!("{}:{}", route.host.replace('*', "rehearsal"), health.info.gateway_port);
        let upstream = EdgeUpstream { address: gateway, host: Some(host) };
        upstreams.insert(CallTarget::Route(route.name.clone()).key(), upstream);
    }
    Ok(Some(upstreams))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use synod_manifest::ManifestOptions;
    use synod_task::Tasks;

    use super::*;

    const MANIFEST: &str = r#"
app = "shop"
[service.order]
run = "order --pay ${service.payment.admin.port}"
ports.http = "auto"
env = { STOCK_URL = "mine", PAY = "${route.pay.url}/x", DB = "${service.db.url}" }
[service.payment]
run = "payment"
ports = { http = "auto", admin = "auto" }
[service.stock]
run = "stock"
ports.http = "auto"
[service.db]
run = "db"
ports.sql = { proto = "tcp" }
[route.pay]
path = "/pay"
to = "payment"
[subscription.mail]
on = "paid"
to = "order:/events"
[saga.checkout]
steps = [
  { name = "pay", call = "payment:/charges", undo = "payment:/refunds" },
  { name = "ship", sleep = "1s" },
]
"#;

    #[tokio::test]
    async fn routes_calls_through_proxy() {
        let app =
            synod_manifest::parse(MANIFEST, Path::new("/a/app.toml"), &ManifestOptions::default());
        let app = app.expect("valid manifest");
        let tasks = Tasks::new();
        let (proxy, _kills) = FaultProxy::new(&tasks);
        let routes = ProxyRoutes::open(&app, &proxy).await.expect("ports are free");
        let rewritten = routes.rewrite_app(&app).expect("rewrite app");
        let address_of = |target| routes.0[&("order".to_owned(), target)];
        let order = &rewritten.services["order"];
        let value = |name: &str| order.env[name].to_string();
        let make_target =
            |service: &str, port: &str| CallTarget::Service(service.to_owned(), port.to_owned());
        assert_eq!(
            value("PAY"),
            format!("http://{}/pay/x", address_of(CallTarget::Route("pay".to_owned())))
        );
        assert_eq!(
            value("PAYMENT_URL"),
            format!("http://{}", address_of(make_target("payment", "http")))
        );
        assert_eq!(
            order.run[2].to_string(),
            address_of(make_target("payment", "admin")).port().to_string()
        );
        assert_eq!(value("STOCK_URL"), "mine", "explicit variables take precedence");
        assert_eq!(value("DB"), "${service.db.sql.url}", "only HTTP is proxied");
        assert!(!order.env.contains_key("ORDER_URL") && !order.env.contains_key("DB_URL"));
        assert_eq!(routes.environment(&app, LOAD).len(), 9);
        let to = rewritten.subscriptions["mail"].to.as_ref().expect("push subscription");
        let pay = &rewritten.sagas["checkout"].steps[0];
        let SagaAction::Call(charge) = &pay.action else { panic!("expected a call step") };
        let refund = pay.undo.as_ref().expect("step has an undo");
        let forwards: Vec<_> =
            rewritten.services["rehearsal"].run.iter().map(ToString::to_string).collect();
        for (index, listener, path, from, target) in [
            (0, to, "/events", "subscription mail", make_target("order", "http")),
            (1, charge, "/charges", "step pay of saga checkout", make_target("payment", "http")),
            (
                2,
                refund,
                "/refunds",
                "undo of step pay of saga checkout",
                make_target("payment", "http"),
            ),
        ] {
            let port = format!("way-{index}");
            let forward = format!("{port}={}", routes.0[&(from.to_owned(), target)]);
            let expected = Listener { service: "rehearsal".into(), port, path: path.into() };
            assert_eq!(
                (listener, forwards.contains(&forward)),
                (&expected, true),
                "{forward}: {forwards:?}"
            );
        }
    }
}
