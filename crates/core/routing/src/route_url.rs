//! The URL under which users reach a route.

use std::net::SocketAddr;

use synod_spec::{Route, RouteAction};

use crate::HostPattern;

/// Returns the route's URL on a public listener that serves it, or else on the loopback gateway. A
/// wildcard host has no URL, nor does a route with `for`, or a TCP route without public listeners.
/// The `tls` of any route in `others` covers its whole host.
#[must_use]
pub fn route_url<'a>(
    route: &Route,
    others: impl IntoIterator<Item = &'a Route>,
    loopback_port: u16,
    public_listeners: &[String],
) -> Option<String> {
    if route.attached_to.is_some() {
        return None;
    }
    let mut listeners = public_listeners.iter().filter_map(|url| parse_listener(url));
    if let RouteAction::Tcp { port } = route.action {
        return Some(format!("tcp://{}", SocketAddr::new(listeners.next()?.1.ip(), port)));
    }
    let Route { host, path, .. } = route;
    let has_tls = route.tls.is_some()
        || !public_listeners.is_empty()
            && others.into_iter().any(|it| it.tls.is_some() && it.host == *host);
    let (scheme, default_port) = if has_tls { ("https", 443) } else { ("http", 80) };
    let public =
        listeners.find(|(it, _)| *it == scheme && !HostPattern::parse(host).is_localhost());
    (!host.starts_with("*.")).then(|| match public.map(|(_, address)| address.port()) {
        Some(port) if port == default_port => format!("{scheme}://{host}{path}"),
        Some(port) => format!("{scheme}://{host}:{port}{path}"),
        None => format!("http://{host}:{loopback_port}{path}"),
    })
}

/// Parses `scheme://address[?options]`.
pub(crate) fn parse_listener(url: &str) -> Option<(&str, SocketAddr)> {
    let (scheme, address) = url.split('?').next()?.split_once("://")?;
    Some((scheme, address.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use synod_spec::{RouteTls, ServicePort};

    use super::*;

    #[test]
    fn prefers_a_public_listener() {
        let both = ["http://[::1]:81".into(), "https://[::1]:443?proxy-protocol".into()];
        let route = |host: &str, tls| Route { host: host.into(), tls, ..Route::default() };
        let tcp = Route { action: RouteAction::Tcp { port: 5432 }, ..Route::default() };
        let attached_to = Some(ServicePort { service: "a".into(), port: "http".into() });
        let other = route("b.test", Some(RouteTls::Local));
        for (route, listeners, expected) in [
            (route("a.test", Some(RouteTls::Local)), 2, Some("https://a.test/")),
            (route("a.test", Some(RouteTls::Local)), 1, Some("http://a.test:8080/")),
            (route("a.test", None), 2, Some("http://a.test:81/")),
            (route("b.test", None), 2, Some("https://b.test/")),
            (route("a.localhost", None), 2, Some("http://a.localhost:8080/")),
            (route("*.test", None), 2, None),
            (tcp.clone(), 2, Some("tcp://[::1]:5432")),
            (tcp, 0, None),
            (Route { attached_to, ..Route::default() }, 2, None),
        ] {
            assert_eq!(route_url(&route, [&other], 8080, &both[..listeners]).as_deref(), expected);
        }
    }
}
