//! Identifies the two ends of a call from its spans.

use std::collections::HashMap;

use synod_agent::service_urls;
use synod_api::ServiceUrls;
use synod_correlate::details;
use synod_spec::App;
use synod_telemetry::Span;
use synod_view::ClusterView;

use crate::console::Console;
use crate::error::PageError;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CallNode {
    Gateway,
    /// Only the mesh distinguishes routes, and subscriptions.
    Route(String),
    Subscription(String),
    Saga(String),
    Events,
    /// The routes of `$SYNOD_URL` that belong to neither a saga nor the events.
    Api,
    /// Callers that do not propagate trace context.
    Untraced,
    Service(String),
    /// A peer named in spans that is not one of the app's services.
    External(String),
    /// A node or a host outside the mesh.
    Host(String),
}

impl CallNode {
    /// Returns the part of Synod that recorded `span`, if it is a saga step or a delivery.
    pub(crate) fn of_attempt(span: &Span) -> Option<Self> {
        if span.attributes.contains_key("synod.subscription") {
            return Some(Self::Events);
        }
        details::first_attribute(&span.attributes, &["synod.saga.name"]).map(Self::Saga)
    }

    /// Takes a saga's name or id.
    fn of_saga(id: &str) -> Self {
        Self::Saga(id.split('.').next().unwrap_or(id).to_owned())
    }

    fn of_api_path(path: &str) -> Self {
        let path = path.split('?').next().unwrap_or(path);
        match path.trim_matches('/').split('/').collect::<Vec<_>>()[..] {
            ["v1", "sagas", id, ..] => Self::of_saga(id),
            ["v1", "events" | "streams" | "subscriptions" | "timers", ..] => Self::Events,
            _ => Self::Api,
        }
    }

    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Api => "synod",
            Self::Events => "events",
            Self::Gateway => "gateway",
            Self::External(name)
            | Self::Host(name)
            | Self::Route(name)
            | Self::Saga(name)
            | Self::Service(name)
            | Self::Subscription(name) => name,
            Self::Untraced => "untraced callers",
        }
    }
}

/// Returns the URLs at which an app's services reach each other.
pub(crate) async fn read_service_urls(
    console: &Console,
    app: &App,
) -> Result<ServiceUrls, PageError> {
    if console.deps.cluster_view.as_ref().is_some_and(ClusterView::is_kubernetes) {
        return Ok(synod_k8s::service_urls(app));
    }
    Ok(service_urls(app, &console.addresses.list(Some(&app.name)).await?))
}

/// The `host:port` of an app's services and of `$SYNOD_URL`.
#[derive(Default)]
pub(crate) struct KnownAddresses(HashMap<String, CallNode>);

impl KnownAddresses {
    pub(crate) async fn read(console: &Console, app: &App) -> Result<Self, PageError> {
        let mut nodes = HashMap::new();
        for (service, ports) in read_service_urls(console, app).await? {
            for url in ports.values() {
                let address = url.rsplit("://").next().unwrap_or(url);
                nodes.insert(address.to_owned(), CallNode::Service(service.clone()));
            }
        }
        if let Some(listener) = console.deps.data_plane.daemon_listener()? {
            nodes.insert(listener.local_addr()?.to_string(), CallNode::Api);
        }
        Ok(Self(nodes))
    }

    fn get(&self, address: &str) -> Option<&CallNode> {
        self.0.get(&address.replace("localhost:", "127.0.0.1:"))
    }

    /// Returns the target of a client span.
    pub(crate) fn callee(&self, span: &Span) -> Option<CallNode> {
        let attribute = |names: &[&str]| details::first_attribute(&span.attributes, names);
        let url = attribute(&["url.full", "http.url"]).unwrap_or_default();
        let mut url = url.splitn(4, '/');
        let (authority, path) = (url.nth(2), url.next().unwrap_or_default());
        let named = attribute(&["server.address", "net.peer.name"]).map(|host| {
            attribute(&["server.port", "net.peer.port"])
                .map_or(host.clone(), |port| format!("{host}:{port}"))
        });
        let address = named.or_else(|| Some(authority?.rsplit('@').next()?.to_owned()));
        match address.as_ref().and_then(|address| self.get(address)) {
            Some(CallNode::Api) => Some(CallNode::of_api_path(path)),
            Some(node) => Some(node.clone()),
            None => address
                .map(|address| address.replace("localhost:", "127.0.0.1:"))
                .or_else(|| attribute(&["peer.service", "db.system.name", "db.system"]))
                .map(CallNode::External),
        }
    }

    /// Rewrites the first URL in `text` as `service:/path`, if its address is known.
    pub(crate) fn name_url(&self, text: &str) -> Option<String> {
        let (before, url) = text.split_once("http://")?;
        let (address, rest) = url.split_at(url.find(['/', ' ', '?']).unwrap_or(url.len()));
        let separator = if rest.starts_with('/') { ":" } else { "" };
        Some(format!("{before}{}{separator}{rest}", self.get(address)?.name()))
    }
}
