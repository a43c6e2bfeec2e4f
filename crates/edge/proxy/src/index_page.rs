//! The gateway's index page, which lists apps and their links for a local browser.
//!
//! It does not link to the console, whose host name must stay secret from other programs.

use std::collections::BTreeMap;

use askama::Template;
use http::header::{ACCEPT, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderValue};
use http::request::Parts;
use http::{Method, Response};
use synod_routing::{ErrorCause, HostPattern, ListenerConfig, RequestHost, RoutingConfig};

use crate::downstream::{Downstream, GATEWAY};
use crate::request_state::RequestState;
use crate::response_body::ResponseContent;

#[derive(Template)]
#[template(path = "index.html")]
struct IndexPage<'a> {
    apps: BTreeMap<&'a str, Vec<IndexLink<'a>>>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct IndexLink<'a> {
    /// The first field, so that routes sort before services.
    is_service: bool,
    name: &'a str,
    address: String,
    /// False for a wildcard host or a capture, which cannot be linked.
    is_exact: bool,
}

/// Returns the index page if a local browser requested `/` and no route matched. Otherwise returns
/// `cause` as the error.
#[cold]
pub(crate) fn serve_as_fallback(
    cause: ErrorCause,
    parts: &Parts,
    host: &HeaderValue,
    state: &RequestState,
    downstream: &Downstream,
) -> Result<Response<ResponseContent>, ErrorCause> {
    let accepts = parts.headers.get(ACCEPT).and_then(|value| value.to_str().ok());
    let is_for_browser = matches!(cause, ErrorCause::NoRoute { .. })
        && parts.method == Method::GET
        && parts.uri.path() == "/"
        && accepts.is_some_and(|types| types.starts_with("text/html"))
        && !state.must_close()
        && &*downstream.listener == GATEWAY
        && state.is_local_caller(downstream.peer);
    let host = host.to_str().ok().and_then(|host| RequestHost::parse(host).ok());
    let is_gateway_host =
        |host: &RequestHost<'_>| matches!(host.name(), "localhost" | "127.0.0.1" | "[::1]");
    let Some(host) = host.filter(|host| is_for_browser && is_gateway_host(host)) else {
        return Err(cause);
    };
    let snapshot = downstream.proxy.snapshot.load();
    let Ok(page) = IndexPage::new(&snapshot.config, host.port()).render() else {
        return Err(cause);
    };
    let mut response = Response::new(ResponseContent::Local(Some(page.into())));
    for (name, value) in [
        (CACHE_CONTROL, "no-store"),
        (CONTENT_SECURITY_POLICY, "default-src 'none'; style-src 'unsafe-inline'"),
        (CONTENT_TYPE, "text/html; charset=utf-8"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    Ok(response)
}

impl<'a> IndexPage<'a> {
    fn new(config: &'a RoutingConfig, port: Option<u16>) -> Self {
        let mut apps: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let Some(ListenerConfig::Http(table)) = config.listener(GATEWAY) else {
            return Self { apps };
        };
        let port = port.map(|port| format!(":{port}")).unwrap_or_default();
        for route in table.routes().filter(|route| route.spec.attached_to.is_none()) {
            let target = route.targets.first().map(|target| config.cluster(target.cluster));
            let names = target.and_then(|to| to.service.split_once('/'));
            let (app, service) = names.unwrap_or((&route.app, ""));
            let is_service = route.name.is_empty();
            apps.entry(app).or_default().push(IndexLink {
                is_service,
                name: if is_service { service } else { &route.name },
                address: format!("{}{port}{}", route.host, route.path),
                is_exact: matches!(route.host, HostPattern::Exact(_))
                    && route.segments().all(|it| it.is_some()),
            });
        }
        apps.values_mut().for_each(|links| links.sort_unstable());
        Self { apps }
    }
}
