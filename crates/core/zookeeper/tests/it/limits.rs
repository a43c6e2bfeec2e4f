//! Tests of invalid input and slow clients.

use std::time::Duration;

use synod_znode::ErrorCode;
use synod_zookeeper::ConnectionStatus;
use synod_zookeeper::wire::{PACKET_BYTES_MAX, ReadKind, ReadOp, Request};

use crate::ensemble::*;

#[test]
fn oversized_packet_is_refused_by_its_length() {
    let mut zk = Ensemble::new();
    let max = PACKET_BYTES_MAX as i32;
    for (has_session, length, status) in [
        (false, 2000, ConnectionStatus::Closed),
        (true, -1, ConnectionStatus::Closed),
        (true, max + 1, ConnectionStatus::Closed),
        (true, max, ConnectionStatus::Reading),
    ] {
        let client = if has_session { zk.connect(0) } else { zk.accept(0) };
        zk.send_bytes(&client, &length.to_be_bytes());
        assert_eq!(zk.status(&client), status, "{length}");
    }
}

#[test]
fn packets_may_arrive_in_any_parts() {
    let mut zk = Ensemble::new();
    let (client, mut bytes) = (zk.connect(0), Vec::new());
    ["/a", "/b", "/c"]
        .into_iter()
        .for_each(|path| read(ReadKind::Exists, path).encode(1, &mut bytes));
    zk.send_bytes(&client, &bytes);
    let expected = zk.receive_bytes(&client);
    for len in 1..bytes.len() {
        bytes.chunks(len).for_each(|part| zk.send_bytes(&client, part));
        assert_eq!(zk.receive_bytes(&client), expected, "{len}");
    }
}

#[test]
fn refusals_close_the_connection() {
    let mut zk = Ensemble::new();
    let kerberos = Request::Auth { scheme: "sasl".into(), credentials: Some(Vec::new()) };
    for request in [Request::Sasl, kerberos, auth(&"x".repeat(20_000))] {
        let mut client = zk.connect(0);
        assert_eq!(zk.call(&mut client, request), error(ErrorCode::AuthFailed));
        assert_eq!(zk.status(&client), ConnectionStatus::Closed);
    }
}

#[test]
fn client_that_does_not_read_is_paused() {
    let mut zk = Ensemble::new();
    let mut client = zk.connect(0);
    zk.call(&mut client, set("/", &"x".repeat(100_000)));
    zk.send(&mut client, vec![read(ReadKind::Data, "/"); 1010]);
    assert_eq!(zk.status(&client), ConnectionStatus::Paused);
    let batches = std::iter::repeat_with(|| zk.receive(&mut client).len());
    let batches: Vec<_> = batches.take_while(|len| *len > 0).collect();
    assert_eq!((batches.iter().sum(), batches.iter().max()), (1010, Some(&3)));
    assert_eq!(zk.status(&client), ConnectionStatus::Reading);
}

#[test]
fn huge_multi_read_is_refused() {
    let mut zk = Ensemble::new();
    let mut client = zk.connect(0);
    zk.call(&mut client, set("/", &"x".repeat(1_000_000)));
    let op = ReadOp { kind: ReadKind::Data, path: "/".into(), watch: false };
    let response = zk.call(&mut client, Request::MultiRead(vec![op; 10_000]));
    assert_eq!(response, error(ErrorCode::Marshalling));
}

#[test]
fn silent_connections_are_closed() {
    let mut zk = Ensemble::new();
    let [new, established] = [zk.accept(0), zk.connect(0)];
    zk.tick(Duration::from_secs(30));
    assert_eq!(zk.status(&new), ConnectionStatus::Closed);
    assert_eq!(zk.status(&established), ConnectionStatus::Reading);
    zk.tick(Duration::from_secs(3));
    assert_eq!(zk.status(&established), ConnectionStatus::Closed);
}
