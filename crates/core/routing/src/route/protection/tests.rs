use proptest::prelude::*;
use proptest::sample::select;
use synod_spec::{Resilience, Route};

use super::*;
use crate::{
    ClusterIndex, HostPattern, ListenerConfig, RequestHost, RouteTable, RouteTarget, RoutingConfig,
    UpstreamCluster, UpstreamProtocol, as_forwarded,
};

fn route(host: &str, path: &str, edit: impl FnOnce(&mut Route)) -> HttpRoute {
    let mut spec = Route::default();
    edit(&mut spec);
    HttpRoute {
        name: format!("{host}{path}"),
        host: HostPattern::parse(host),
        path: path.into(),
        targets: vec![RouteTarget { cluster: ClusterIndex(0), weight: 1 }],
        spec: spec.into(),
        ..HttpRoute::default()
    }
}

/// Returns a gateway and stable addresses for one service, where `GET /a/s` is protected except
/// for `/a/s/o`.
fn config() -> RoutingConfig {
    let routes = [
        route("x.test", "/a/s", |spec| {
            spec.conditions.methods = vec!["GET".into()];
            spec.policies.allow = vec!["127.0.0.1".into()];
        }),
        route("x.test", "/a/s/o", |_| {}),
        route("x.test", "/", |_| {}),
        route("*", "/", |_| {}),
        route("x.test", "/o", |spec| spec.rewrite.prefix = Some("/".into())),
        route("*.test", "/s", |spec| spec.rewrite.prefix = Some("/a".into())),
    ];
    let tables = routes.clone().map(RouteTable::for_any_host).into_iter();
    let tables = tables.chain([RouteTable::new(routes)]).enumerate();
    let listeners = tables.map(|(n, table)| (n.to_string(), ListenerConfig::Http(table)));
    let cluster = UpstreamCluster {
        service: "shop/web".into(),
        port: "http".into(),
        resilience: Resilience::default(),
        protocol: UpstreamProtocol::Http1,
        endpoints: vec![],
        draining: vec![],
        unready_reasons: vec![],
        is_being_replaced: false,
        split: None,
    };
    RoutingConfig::new(1, listeners.collect(), vec![cluster]).unwrap()
}

/// Models a server that normalizes paths in the steps that the bits of `habits` select.
fn server_reads(path: &str, habits: u8) -> Vec<String> {
    let has = |bit: u8| habits & (1 << bit) != 0;
    let mut path = path.to_owned();
    for (drops_parameters, decodes) in [(has(0), has(1)), (false, has(2)), (has(3), false)] {
        if drops_parameters {
            let names: Vec<_> = path.split('/').filter_map(|it| it.split(';').next()).collect();
            path = names.join("/");
        }
        if decodes {
            path = String::from_utf8_lossy(&percent_decode(path.as_bytes())).into_owned();
        }
    }
    let mut segments = Vec::new();
    for segment in path.split('/').skip(1) {
        let name = if has(4) { segment.trim_end_matches(['.', ' ']) } else { segment };
        match segment {
            ".." if has(5) => drop(segments.pop()),
            "" | "." if has(6) => {}
            _ if has(7) => segments.push(name.to_uppercase().to_lowercase()),
            _ => segments.push(name.to_owned()),
        }
    }
    segments
}

fn spelled_path() -> impl Strategy<Value = String> {
    let separator = "(/|/|/|/|//|%2[fF]|%252F|/\\./|/;p/|/o/(\\.\\.|%2e%2E|%252e\\.|\\.\\.%3B)/)";
    let suffix = "(||||\\.|%20|;p|;p%2Fq|%3Bp)";
    let pattern = format!(
        "(/o)?/(a|a|A|%61|%2541|s){suffix}{separator}(s|s|S|%73|%C5%BF){suffix}\
         ({separator}(o|O|%6f|z){suffix}){{0,2}}/?"
    );
    proptest::string::string_regex(&pattern).unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    #[test]
    fn no_spelling_reaches_a_protected_path_through_an_open_route(
        method in select(vec!["GET", "HEAD", "get"]),
        host in "[xXy]\\.test\\.{0,2}(:80)?",
        path in spelled_path(),
    ) {
        let Ok(path) = as_forwarded(&path) else { return Ok(()) };
        let (host, headers) = (RequestHost::parse(&host).unwrap(), &HeaderMap::new());
        let request = RouteRequest { method, host: host.name(), path: &path, query: None, headers };
        for listener in config().listeners() {
            let ListenerConfig::Http(table) = listener else { continue };
            let open = table.resolve(&request).ok().filter(|route| !route.is_protected());
            let Some(route) = open else { continue };
            let sent = route.rewrite_path(&path).unwrap_or(path.to_string());
            for habits in 0..=u8::MAX {
                let read = server_reads(&sent, habits).join("/") + "/";
                let is_protected = read.starts_with("a/s/") && !read.starts_with("a/s/o/");
                prop_assert!(!is_protected, "{} sends {sent}, read as {read}", route.name);
            }
        }
    }
}
