use std::net::SocketAddr;

use prost::Message;
use synod_routing::{
    EndpointVersion, RouteTable, RouteTarget, RoutingConfig, UpstreamCluster, UpstreamEndpoint,
    VersionSplit,
};
use synod_spec::{Policies, Resilience, Rewrite, ServicePort};

use super::*;
use crate::XdsClientKind::{Envoy, Grpc};
use crate::proto::ClusterLoadAssignment;
use crate::routing::StablePort;

const CONTAINER: &str = "10.212.0.2:80";

pub(crate) fn route(name: &str, host: &str, path: &str, weights: &[u32]) -> HttpRoute {
    let targets = weights.iter().enumerate();
    let targets = targets.map(|(at, &weight)| RouteTarget { cluster: ClusterIndex(at), weight });
    HttpRoute {
        app: "shop".into(),
        name: name.into(),
        host: HostPattern::parse(host),
        path: path.into(),
        targets: targets.filter(|target| target.weight > 0).collect(),
        ..HttpRoute::default()
    }
}

/// Returns the gRPC services `s0`, `s1`, ... with the given instances. Routes with `for` belong to
/// `s0`.
pub(crate) fn routing(services: &[&[&str]], routes: &[HttpRoute]) -> NodeRouting {
    let (attached, public): (Vec<_>, Vec<_>) =
        routes.iter().cloned().partition(|route| route.spec.attached_to.is_some());
    let gateway = (LOOPBACK_LISTENER.to_owned(), ListenerConfig::Http(RouteTable::new(public)));
    let (mut listeners, mut clusters, mut ports) = (BTreeMap::from([gateway]), vec![], vec![]);
    for (at, instances) in services.iter().enumerate() {
        let endpoint = |text: &&str| UpstreamEndpoint::direct(String::new(), text.parse().unwrap());
        clusters.push(UpstreamCluster {
            service: format!("shop/s{at}"),
            port: "rpc".into(),
            resilience: Resilience::default(),
            protocol: UpstreamProtocol::Http2,
            endpoints: instances.iter().map(endpoint).collect(),
            draining: vec![],
            unready_reasons: vec![],
            is_being_replaced: false,
            split: None,
        });
        let own = route("", "*", "/", &[vec![0; at], vec![1]].concat());
        let table = RouteTable::new(attached.iter().filter(|_| at == 0).cloned().chain([own]));
        listeners.insert(at.to_string(), ListenerConfig::Http(table));
        let address = Some(SocketAddr::from(([127, 0, 0, 1], 9)));
        let cluster = ClusterIndex(at);
        ports.push(StablePort { cluster, listener: at.to_string(), address, is_meshed: false });
    }
    NodeRouting { config: RoutingConfig::new(1, listeners, clusters).unwrap(), ports }
}

fn with(route: HttpRoute, change: impl FnOnce(&mut synod_spec::Route)) -> HttpRoute {
    let mut spec = synod_spec::Route::default();
    change(&mut spec);
    HttpRoute { spec: spec.into(), ..route }
}

/// Matches `path` as a client does, and returns the status or the weighted clusters.
fn outcome(translation: &Translation, host: &str, path: &str) -> String {
    let route = translation.routes(host).unwrap().iter().find(|route| {
        let it = route.matcher.as_ref().unwrap();
        let regex = it.safe_regex.as_ref().map(|it| format!("^(?:{})$", it.regex));
        it.path.as_deref() == Some(path)
            || it.prefix.as_ref().is_some_and(|prefix| path.starts_with(prefix))
            || regex.is_some_and(|regex| regex_lite::Regex::new(&regex).unwrap().is_match(path))
    });
    let Route { route, direct_response, .. } = route.unwrap().clone();
    let Some(action) = route else { return direct_response.unwrap().status.to_string() };
    let clusters = action.weighted_clusters.unwrap().clusters.into_iter();
    Vec::from_iter(clusters.map(|it| format!("{}={}", it.name, it.weight.unwrap()))).join(" ")
}

#[test]
fn keeps_the_precedence_of_hosts_and_whole_segments() {
    let routes = [route("a", "a.example", "/api", &[9, 1]), route("b", "*.example", "/apis", &[1])];
    let translation = Translation::new(&routing(&[&[], &[]], &routes), Grpc);
    for (host, path, expected) in [
        ("a.example", "/api", "shop/s0/rpc=9 shop/s1/rpc=1"),
        ("A.example", "/api/x", "shop/s0/rpc=9 shop/s1/rpc=1"),
        ("a.example", "/apis", "shop/s0/rpc=1"),
        ("x.b.example", "/api", "404"),
        ("s1.shop", "/x", "shop/s1/rpc=1"),
        ("rpc.s1.shop", "/x", "shop/s1/rpc=1"),
    ] {
        assert_eq!(outcome(&translation, host, path), expected, "{host}{path}");
    }
    assert!(translation.get(XdsType::Lds, "s2.shop").is_none());
}

#[test]
fn closes_every_spelling_of_a_protected_route_and_other_ways_to_its_service() {
    let policies = Policies { max_body: Some(1), ..Policies::default() };
    let routes = [
        with(route("admin", "a", "/x/admin", &[1]), |spec| spec.policies = policies),
        route("alias", "b", "/", &[1]),
        route("open", "a", "/", &[0, 1]),
    ];
    for kind in [Envoy, Grpc] {
        let translation = Translation::new(&routing(&[&[], &[]], &routes), kind);
        for path in ["/x/admin", "/x/admin/y", "//x;v/admin;w", "/x/;v/admin", "/x%2fadmin%2Fy"] {
            assert_eq!(outcome(&translation, "a", path), "503", "{path}");
        }
        assert_eq!(outcome(&translation, "a", "/x/admins"), "shop/s1/rpc=1");
        assert_eq!(outcome(&translation, "b", "/"), "503");
        let reasons = Vec::from_iter(translation.closed_routes.iter().map(|it| &*it.reason));
        let guard = "only the gateway can guard the protected paths of shop/s0";
        assert_eq!(reasons, ["only the gateway can apply `max_body`", guard]);
    }
}

#[test]
fn closes_a_rewrite_only_for_grpc() {
    let rewrite = Rewrite { prefix: Some("/".into()), ..Rewrite::default() };
    let routes = [with(route("a", "a", "/api", &[1]), |spec| spec.rewrite = rewrite)];
    let outcomes = [Envoy, Grpc]
        .map(|kind| outcome(&Translation::new(&routing(&[&[]], &routes), kind), "a", "/api"));
    assert_eq!(outcomes, ["shop/s0/rpc=1", "503"]);
}

#[test]
fn matches_each_encoding_of_a_query() {
    let query = [("a[]".to_owned(), "b c".to_owned())].into();
    let route = with(route("a", "a", "/", &[1]), |spec| spec.conditions.query = query);
    assert_eq!(matcher::conditions(&route, Grpc), None);
    let header = matcher::conditions(&route, Envoy).unwrap().headers.remove(0);
    let regex = header.string_match.unwrap().safe_regex.unwrap().regex;
    let regex = regex_lite::Regex::new(&format!("^(?:{regex})$")).unwrap();
    let targets = ["/?a[]=b+c", "/x?y&%61%5b%5D=b%20c&z", "/?a[]=b%2Bc", "/?xa[]=b+c", "/&a[]=b+c"];
    assert_eq!(targets.map(|target| regex.is_match(target)), [true, true, false, false, false]);
}

#[test]
fn leaves_a_service_route_to_the_gateway_if_a_target_is_behind_it() {
    let port = ServicePort { service: "s0".into(), port: "rpc".into() };
    let split = [with(route("a", "*", "/", &[3, 1]), |spec| spec.attached_to = Some(port))];
    for (second, expected) in
        [("127.0.0.1:2", "shop/s0/rpc=3 shop/s1/rpc=1"), (CONTAINER, "shop/s0/rpc/stable=1")]
    {
        let translation = Translation::new(&routing(&[&["127.0.0.1:1"], &[second]], &split), Grpc);
        assert_eq!(outcome(&translation, "s0.shop", "/x"), expected);
    }
}

#[test]
fn lists_only_local_processes_outside_the_mesh_directly() {
    let cases = [
        (&["127.0.0.1:1", "127.0.0.1:2"][..], false, &[(1, 1), (2, 1)][..]),
        (&["127.0.0.1:1", CONTAINER], false, &[(1, 1), (9, 2)]),
        (&["127.0.0.1:1"], true, &[(9, 1)]),
        (&[], false, &[(9, 1)]),
    ];
    for (instances, is_meshed, ports_and_weights) in cases {
        let mut routing = routing(&[instances], &[]);
        routing.ports[0].is_meshed = is_meshed;
        let resource = Translation::new(&routing, Grpc).get(XdsType::Eds, "shop/s0/rpc").unwrap();
        let groups = ClusterLoadAssignment::decode(&*resource.body.value).unwrap().endpoints;
        let listed = groups.into_iter().flat_map(|group| group.lb_endpoints).map(|it| {
            let address = it.endpoint.unwrap().address.unwrap().socket_address.unwrap();
            (address.port_value, it.load_balancing_weight.unwrap())
        });
        assert_eq!(Vec::from_iter(listed), ports_and_weights);
    }
}

#[test]
fn lists_no_instance_directly_during_a_rollout() {
    let mut routing = routing(&[&["127.0.0.1:1"]], &[]);
    assert_eq!(cluster::direct_instances(&routing).count(), 1);
    let mut clusters = routing.config.clusters().to_vec();
    let (weight, versions) = (synod_spec::BasisPoints::ZERO, vec![EndpointVersion::Stable]);
    clusters[0].split = Some(VersionSplit { rollout: 1, counted_step: None, weight, versions });
    routing.config = RoutingConfig::new(1, BTreeMap::new(), clusters).unwrap();
    assert_eq!(cluster::direct_instances(&routing).count(), 0);
}
