use std::collections::BTreeSet;
use std::sync::Arc;

use simple_dns::TYPE::{A, AAAA, NS, PTR, SOA, SRV, TXT};
use synod_catalog::CheckStatus::{Critical, Passing, Warning};
use synod_consul_policy::{Authorizer, Rules};
use tokio::net::UdpSocket;

use crate::fixture::{Fixture, query};

const EMPTY: &str = "consul=SOA";
const UNKNOWN: &str = "NameError, consul=SOA";

#[tokio::test]
async fn answers_each_kind_of_name() {
    let dns = Fixture::new(Authorizer::allow_all()).await;
    for (name, address, port, status) in [
        ("web", "", 1, Passing),
        ("web", "192.0.2.2", 2, Warning),
        ("web", "192.0.2.2", 3, Passing),
        ("web", "192.0.2.4", 4, Critical),
        ("web", "2001:db8::5", 5, Passing),
        ("web", "web.example.", 6, Passing),
        ("alias", "n1.node.consul", 1, Passing),
        ("loop", "loop.service.consul", 1, Passing),
        ("invalid", "a..b", 1, Passing),
    ] {
        dns.register(name, address, port, status).await;
    }
    let both = "192.0.2.1, 192.0.2.2";
    let reverse = format!("5.{}8.b.d.0.1.0.0.2.ip6.arpa", "0.".repeat(23));
    for (name, kind, expected) in [
        ("web.service.consul", A, both),
        ("WEB.Service.DC1.consul", A, both),
        ("web.service.dc1.dc.consul", A, both),
        ("web.service.synod", A, both),
        ("_web._tcp.consul", A, both),
        ("web.service.consul", AAAA, "2001:db8::5"),
        ("web.service.dc2.consul", A, UNKNOWN),
        ("v1.2.web.service.consul", A, "192.0.2.2"),
        ("v1.2.web.service.consul", AAAA, EMPTY),
        ("v1.4.web.service.consul", A, UNKNOWN),
        ("v1.6.web.service.consul", A, "web.example"),
        ("v1.6.web.service.consul", SRV, "5 6 web.example"),
        ("v1.1.web.service.synod", SRV, "5 1 n1.node.dc1.synod, n1.node.dc1.synod=192.0.2.1"),
        (
            "_web._v1.2.service.consul",
            SRV,
            "2 2 c0000202.addr.dc1.consul, c0000202.addr.dc1.consul=192.0.2.2",
        ),
        ("c0000202.addr.dc1.consul", A, "192.0.2.2"),
        ("20010db8000000000000000000000005.addr.consul", AAAA, "2001:db8::5"),
        ("c00002.addr.consul", A, UNKNOWN),
        ("alias.service.consul", A, "n1.node.consul, n1.node.consul=192.0.2.1"),
        ("loop.service.consul", A, "loop.service.consul"),
        ("invalid.service.consul", A, UNKNOWN),
        ("n1.node.consul", TXT, "TXT"),
        ("n2.node.consul", A, UNKNOWN),
        ("consul", SOA, "SOA"),
        ("consul", NS, "n1.node.dc1.consul"),
        ("dc1.consul", A, EMPTY),
        ("service.consul", A, EMPTY),
        ("web.shop.synod", A, "NameError, synod=SOA"),
        ("1.2.0.192.in-addr.arpa", PTR, "n1.node.dc1.consul"),
        (&reverse, PTR, "web.service.dc1.consul"),
        ("9.2.0.192.in-addr.arpa", PTR, "Refused"),
        ("web.query.consul", A, "Refused"),
        ("web.connect.consul", A, "Refused"),
        ("web.example", A, "Refused"),
        ("notconsul", A, "Refused"),
        ("", NS, "Refused"),
    ] {
        assert_eq!(dns.ask(name, kind).await, expected, "{name} {kind:?}");
    }
}

#[tokio::test]
async fn shuffles_instances() {
    let dns = Fixture::new(Authorizer::allow_all()).await;
    for port in 1..=3 {
        dns.register("web", &format!("192.0.2.{port}"), port, Passing).await;
    }
    let mut orders = BTreeSet::new();
    // A fair shuffle misses an order with a probability below 1e-22.
    for _ in 0..300 {
        orders.insert(dns.exchange(&query("web.service.consul", A)).await);
    }
    assert_eq!(orders.len(), 6);
}

#[tokio::test]
async fn translates_loopback_for_containers() {
    let mut dns = Fixture::new(Authorizer::allow_all()).await;
    dns.register("web", "127.0.0.1", 1, Passing).await;
    assert_eq!(dns.ask("web.service.consul", A).await, "127.0.0.1");
    dns.client = UdpSocket::bind("127.212.0.1:0").await.unwrap();
    assert_eq!(dns.ask("web.service.consul", A).await, "10.212.0.1");
}

#[tokio::test]
async fn needs_read_access_to_service_and_node() {
    let (node, service) =
        (r#"node "n1" { policy = "read" }"#, r#"service "web" { policy = "read" }"#);
    for rules in [&[node, service][..], &[node], &[service]] {
        let policies = rules.iter().map(|text| Arc::new(Rules::parse(text).unwrap()));
        let dns = Fixture::new(Authorizer::new(policies, false)).await;
        dns.register("web", "192.0.2.2", 1, Passing).await;
        for (name, reverse, is_readable) in [
            ("n1.node.consul", "1.2.0.192.in-addr.arpa", rules.contains(&node)),
            ("web.service.consul", "2.2.0.192.in-addr.arpa", rules.len() == 2),
        ] {
            assert_eq!(dns.ask(name, A).await != UNKNOWN, is_readable, "{name} {rules:?}");
            assert_eq!(dns.ask(reverse, PTR).await != "Refused", is_readable, "{name} {rules:?}");
        }
    }
}
