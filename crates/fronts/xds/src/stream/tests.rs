use super::*;
use crate::proto::ErrorDetail;
use crate::resource::XdsType::{Cds, Eds, Lds, Rds};
use crate::translate::tests::{route, routing};

const ONE: &[&str] = &["127.0.0.1:1"];
const TWO: &[&str] = &["127.0.0.1:2"];
const CLUSTERS: &[&str] = &["shop/s0/rpc", "shop/s1/rpc"];

struct TestClient {
    stream: AdsStream,
    translation: Translation,
    nonces: BTreeMap<XdsType, String>,
}

impl TestClient {
    /// Returns a client that has accepted the resources for `services`.
    fn new(agent: &str, services: &[&[&str]], subscriptions: &[(XdsType, &[&str])]) -> Self {
        let node = ClientNode { user_agent_name: agent.into(), ..ClientNode::default() };
        let stream = AdsStream::new(&node);
        let translation = Translation::new(&routing(services, &[]), stream.kind);
        let mut client = Self { stream, translation, nonces: BTreeMap::new() };
        for &(of_type, names) in subscriptions {
            client.send(of_type, names, None);
            assert_eq!(client.responses().len(), 1);
            client.send(of_type, names, None);
        }
        assert_eq!(client.responses(), []);
        client
    }

    fn change(&mut self, services: &[&[&str]]) {
        self.translation = Translation::new(&routing(services, &[]), self.stream.kind);
    }

    /// Sends a request with the nonce of the last response.
    fn send(&mut self, of_type: XdsType, names: &[&str], error: Option<&str>) {
        self.stream.receive(DiscoveryRequest {
            node: None,
            resource_names: names.iter().map(ToString::to_string).collect(),
            type_url: of_type.type_url(),
            response_nonce: self.nonces.get(&of_type).cloned().unwrap_or_default(),
            error_detail: error.map(|message| ErrorDetail { message: message.into() }),
        });
    }

    /// Returns the type and the number of resources of each response that is due.
    fn responses(&mut self) -> Vec<(XdsType, usize)> {
        let responses = std::iter::from_fn(|| self.stream.next_response(&self.translation));
        let responses = responses.map(|response| {
            let of_type = XdsType::parse(&response.type_url).unwrap();
            self.nonces.insert(of_type, response.nonce);
            (of_type, response.resources.len())
        });
        responses.collect()
    }

    fn ports(&self) -> BTreeSet<u16> {
        self.stream.instances().map(|address| address.port()).collect()
    }
}

#[test]
fn adds_clusters_before_routes_and_removes_them_after() {
    let subscriptions = [(Cds, &[][..]), (Eds, &CLUSTERS[..1]), (Rds, &["synod"])];
    let mut envoy = TestClient::new("envoy", &[ONE], &subscriptions);
    envoy.change(&[ONE, TWO]);
    assert_eq!(envoy.responses(), [(Cds, 2), (Eds, 1)], "unchanged endpoints follow clusters");
    envoy.send(Eds, CLUSTERS, None);
    assert_eq!(envoy.responses(), [(Eds, 2)]);
    envoy.send(Eds, CLUSTERS, None);
    assert_eq!(envoy.responses(), []);
    envoy.send(Cds, &[], None);
    assert_eq!(envoy.responses(), [(Rds, 1)]);
    envoy.send(Rds, &["synod"], None);

    envoy.change(&[ONE]);
    assert_eq!(envoy.responses(), [(Rds, 1)]);
    envoy.send(Rds, &["synod"], None);
    assert_eq!(envoy.responses(), [(Cds, 1), (Eds, 2)]);
}

#[test]
fn keeps_a_removed_cluster_while_the_client_names_it() {
    let mut grpc = TestClient::new("gRPC Go", &[ONE, TWO], &[(Cds, CLUSTERS), (Eds, CLUSTERS)]);
    grpc.change(&[ONE]);
    assert_eq!((grpc.responses(), grpc.ports()), (vec![], [1, 2].into()));
    grpc.send(Eds, &CLUSTERS[..1], None);
    assert_eq!(grpc.ports(), [1].into());
    grpc.send(Cds, &[], None);
    assert_eq!(grpc.responses(), [(Eds, 1)], "an empty list is no wildcard here");
}

#[test]
fn counts_an_instance_as_known_until_its_removal_is_accepted() {
    let names = &CLUSTERS[..1];
    let mut grpc = TestClient::new("gRPC Go", &[ONE], &[(Eds, names)]);
    let (versions, stale) = (grpc.stream.status().versions, grpc.nonces.clone());
    grpc.change(&[TWO]);
    assert_eq!(grpc.responses(), [(Eds, 1)]);
    let current = std::mem::replace(&mut grpc.nonces, stale);
    grpc.send(Eds, names, None);
    assert!(grpc.stream.status().is_updating);

    grpc.nonces = current;
    grpc.send(Eds, names, Some("too\nodd"));
    assert_eq!((grpc.responses(), grpc.ports()), (vec![], [1, 2].into()));
    let status = grpc.stream.status();
    assert_eq!((&*status.rejected[0].reason, status.versions), ("too odd", versions));

    grpc.change(&[&[]]);
    assert_eq!(grpc.responses(), [(Eds, 1)]);
    grpc.send(Eds, names, None);
    assert_eq!((grpc.stream.status().rejected, grpc.ports()), (vec![], [].into()));
}

#[test]
fn announces_a_cluster_to_go_before_routing_to_it() {
    let target = &["s0.shop"];
    let mut go = TestClient::new("gRPC Go", &[ONE, TWO], &[(Rds, target), (Eds, &CLUSTERS[..1])]);
    let split = routing(&[ONE, TWO], &[route("split", target[0], "/", &[1, 1])]);
    go.translation = Translation::new(&split, XdsClientKind::Grpc);
    assert_eq!(go.responses(), [(Rds, 1)]);
    go.send(Rds, target, None);
    assert_eq!(go.responses(), []);
    go.send(Eds, CLUSTERS, None);
    assert_eq!(go.responses(), [(Eds, 2)]);
    go.send(Eds, CLUSTERS, None);
    assert_eq!(go.responses(), [(Rds, 1)]);
    go.send(Rds, target, None);
    assert!(go.stream.has_current_routes(&go.translation));
}

#[test]
fn serves_a_target_once_it_exists() {
    let mut grpc = TestClient::new("gRPC Go", &[ONE], &[(Lds, &["s1.shop"])]);
    assert_eq!(grpc.stream.status().unknown_targets, ["s1.shop"]);
    grpc.change(&[ONE, TWO]);
    assert_eq!(grpc.responses(), [(Lds, 1)]);
    assert!(grpc.stream.status().unknown_targets.is_empty());
}
