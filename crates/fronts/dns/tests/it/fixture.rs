use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, Question, RCODE, ResourceRecord, TYPE};
use synod_catalog::{
    Catalog, CatalogCheck, CatalogNode, CatalogRegistration, CatalogService, CheckStatus,
    NodeUpdate, ServiceWeights,
};
use synod_consul_policy::Authorizer;
use synod_dns::{DnsListener, DnsOptions};
use synod_serve::ConnectionMetrics;
use synod_store::SYNOD;
use synod_task::Tasks;
use synod_testkit::MemoryStore;
use tokio::net::UdpSocket;

pub(crate) struct Fixture {
    catalog: Catalog,
    pub(crate) address: SocketAddr,
    pub(crate) client: UdpSocket,
}

impl Fixture {
    pub(crate) async fn new(authorizer: Authorizer) -> Self {
        let catalog = Catalog::new(Arc::new(MemoryStore::new()), SYNOD);
        tokio::spawn(catalog.run());
        catalog.loaded().await.unwrap();
        let listener = DnsListener::bind((Ipv4Addr::LOCALHOST, 0).into()).await.unwrap();
        let address = listener.address();
        let options = DnsOptions {
            catalog: catalog.clone(),
            datacenter: "dc1".into(),
            node: "n1".into(),
            anonymous: Arc::new(move || authorizer.clone()),
        };
        listener.start(options, &ConnectionMetrics::default(), &Tasks::new());
        Self { catalog, address, client: UdpSocket::bind("127.0.0.1:0").await.unwrap() }
    }

    /// Registers an instance on `n1`, with the tag `V1.<port>`.
    pub(crate) async fn register(&self, name: &str, address: &str, port: u16, status: CheckStatus) {
        let id = format!("{name}-{port}");
        let node = CatalogNode {
            name: "n1".into(),
            address: "192.0.2.1".into(),
            meta: [("rack".into(), "r".repeat(300))].into(),
            ..CatalogNode::default()
        };
        let service = CatalogService {
            id: id.clone(),
            name: name.into(),
            tags: vec![format!("V1.{port}")],
            address: address.into(),
            port,
            weights: ServiceWeights { passing: 5, warning: 2 },
            ..CatalogService::default()
        };
        let check = CatalogCheck {
            id: id.clone(),
            name: id.clone(),
            service_id: id,
            status,
            ..CatalogCheck::default()
        };
        let registration = CatalogRegistration {
            node: NodeUpdate::Set(node),
            service: Some(service),
            checks: vec![check],
            ..CatalogRegistration::default()
        };
        self.catalog.apply("n1", &registration.into()).await.unwrap();
    }

    pub(crate) async fn exchange(&self, message: &[u8]) -> Vec<u8> {
        self.client.send_to(message, self.address).await.unwrap();
        let mut response = Vec::with_capacity(1 << 16);
        self.client.recv_buf(&mut response).await.unwrap();
        response
    }

    /// Describes the response's error and its sorted records.
    pub(crate) async fn ask(&self, name: &str, kind: TYPE) -> String {
        let response = self.exchange(&query(name, kind)).await;
        let packet = Packet::parse(&response).unwrap();
        assert_eq!((packet.id(), packet.questions[0].qname.to_string()), (7, name.into()));
        let records =
            packet.answers.iter().chain(&packet.name_servers).chain(&packet.additional_records);
        let mut lines: Vec<_> = records.map(|record| describe(name, record)).collect();
        lines.extend((packet.rcode() != RCODE::NoError).then(|| format!("{:?}", packet.rcode())));
        lines.sort();
        lines.join(", ")
    }
}

pub(crate) fn query(name: &str, kind: TYPE) -> Vec<u8> {
    let mut packet = Packet::new_query(7);
    packet.questions.push(Question::new(
        Name::new_unchecked(name),
        kind.into(),
        CLASS::IN.into(),
        false,
    ));
    packet.build_bytes_vec().unwrap()
}

fn describe(queried: &str, record: &ResourceRecord<'_>) -> String {
    assert_eq!(record.ttl, 0);
    let data = match &record.rdata {
        RData::A(a) => Ipv4Addr::from(a.address).to_string(),
        RData::AAAA(a) => Ipv6Addr::from(a.address).to_string(),
        RData::CNAME(name) => name.0.to_string(),
        RData::NS(name) => name.0.to_string(),
        RData::PTR(name) => name.0.to_string(),
        RData::SRV(srv) => format!("{} {} {}", srv.weight, srv.port, srv.target),
        other => format!("{:?}", other.type_code()),
    };
    if record.name.to_string() == queried { data } else { format!("{}={data}", record.name) }
}
