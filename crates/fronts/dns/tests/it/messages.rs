use simple_dns::TYPE::{A, SRV};
use simple_dns::{Packet, PacketFlag};
use synod_catalog::CheckStatus::Passing;
use synod_consul_policy::Authorizer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::fixture::{Fixture, query};

const WEB: &str = "web.service.consul";

/// Also sets the DO bit, as validating resolvers do.
fn with_edns(mut message: Vec<u8>, size: u16, version: u8) -> Vec<u8> {
    let [high, low] = size.to_be_bytes();
    message[11] = 1;
    message.extend([0, 0, 41, high, low, 0, version, 0x80, 0, 0, 0]);
    message
}

async fn with_instances(count: u16) -> Fixture {
    let dns = Fixture::new(Authorizer::allow_all()).await;
    for port in 0..count {
        dns.register("web", &format!("198.18.{}.{}", port >> 8, port & 255), port, Passing).await;
    }
    dns
}

#[tokio::test]
async fn fills_datagram_and_reports_missing_answers() {
    let dns = with_instances(40).await;
    for (kind, record_size) in [(A, 16), (SRV, 44)] {
        for offered in [None, Some(0), Some(u16::MAX)].into_iter().chain((512..1900).map(Some)) {
            let message =
                offered.map_or(query(WEB, kind), |size| with_edns(query(WEB, kind), size, 0));
            let limit = usize::from(offered.unwrap_or(0).clamp(512, 4096));
            let response = dns.exchange(&message).await;
            let packet = Packet::parse(&response).unwrap();
            assert!(response.len() <= limit);
            assert_eq!(packet.answers.len(), ((limit - message.len()) / record_size).min(40));
            assert_eq!(packet.has_flags(PacketFlag::TRUNCATION), packet.answers.len() < 40);
            assert_eq!(packet.opt().is_some(), offered.is_some());
        }
    }
}

#[tokio::test]
async fn tcp_answers_pipelined_queries_in_full() {
    // The SRV targets extend beyond the reach of compression pointers.
    let dns = with_instances(400).await;
    let mut stream = TcpStream::connect(dns.address).await.unwrap();
    for message in [query(WEB, A), query(WEB, SRV)] {
        stream.write_u16(message.len() as u16).await.unwrap();
        stream.write_all(&message).await.unwrap();
    }
    for _ in 0..2 {
        let mut response = vec![0; stream.read_u16().await.unwrap().into()];
        stream.read_exact(&mut response).await.unwrap();
        let packet = Packet::parse(&response).unwrap();
        assert_eq!(packet.answers.len(), 400);
        let mut targets = packet.additional_records.iter().map(|record| record.name.to_string());
        assert!(targets.all(|name| name.ends_with(".addr.dc1.consul")));
    }
}

#[tokio::test]
async fn rejects_unsupported_messages() {
    let dns = with_instances(1).await;
    let valid = query(WEB, A);
    let changed = |offset: usize, byte| [&valid[..offset], &[byte], &valid[offset + 1..]].concat();
    // A response to either of these would fail the next assertion.
    dns.client.send_to(&changed(2, 0x80), dns.address).await.unwrap();
    dns.client.send_to(&valid[..11], dns.address).await.unwrap();
    for (what, message, code) in [
        ("zone transfer", changed(valid.len() - 3, 252), 5),
        ("class CH", changed(valid.len() - 1, 3), 5),
        ("update", changed(2, 5 << 3), 4),
        ("unknown type", changed(valid.len() - 4, 0x70), 4),
        ("two questions", changed(5, 2), 1),
        ("compressed question", changed(12, 0xc0), 1),
        ("missing record", changed(11, 1), 1),
    ] {
        let response = dns.exchange(&message).await;
        assert_eq!(response[3], code, "{what}");
        assert!(response.len() <= message.len(), "{what}");
    }
    let response = dns.exchange(&with_edns(valid.clone(), 512, 1)).await;
    assert_eq!(response[valid.len()..], [0, 0, 41, 16, 0, 1, 0, 0x80, 0, 0, 0], "BADVERS");
}

#[tokio::test]
async fn responds_to_every_damaged_query() {
    let dns = with_instances(1).await;
    let valid = with_edns(query(WEB, SRV), 512, 0);
    for offset in 3..valid.len() {
        dns.exchange(&valid[..offset.max(12)]).await;
        for byte in 0..=255 {
            let mut message = valid.clone();
            message[offset] = byte;
            assert_eq!(dns.exchange(&message).await[..2], valid[..2]);
        }
    }
}
