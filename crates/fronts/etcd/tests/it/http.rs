//! Tests of the plain HTTP/1.1 endpoints.

use std::time::Duration;

use prost::Message;
use synod_etcd::EtcdFrontOptions;
use synod_etcd_proto::etcdserverpb::PutRequest;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::test_server::{EtcdTestServer, TIMEOUT, bytes};

/// Sends a request without a body, and returns the raw response.
pub(crate) async fn fetch(server: &EtcdTestServer, method: &str, target: &str) -> String {
    let request =
        format!("{method} {target} HTTP/1.1\r\nhost: etcd.test\r\nconnection: close\r\n\r\n");
    exchange(server.dial(), request.as_bytes()).await
}

/// Sends raw bytes, and returns the raw response.
pub(crate) async fn exchange(
    mut io: impl AsyncRead + AsyncWrite + Unpin,
    request: &[u8],
) -> String {
    io.write_all(request).await.unwrap();
    let mut response = String::new();
    io.read_to_string(&mut response).await.unwrap();
    response
}

#[tokio::test]
async fn serves_version_and_probes() {
    let server = EtcdTestServer::new().await;
    let ok = "HTTP/1.1 200 OK";
    for (target, status, body) in [
        ("/version", ok, r#"{"etcdserver":"3.6.14","etcdcluster":"3.6.0"}"#),
        ("/health", ok, r#"{"health":"true","reason":""}"#),
        ("/health?serializable=true", ok, r#"{"health":"true","reason":""}"#),
        ("/livez", ok, "\r\n\r\nok\n"),
        ("/livez?verbose", ok, "[+]serializable_read ok\nok\n"),
        ("/readyz/linearizable_read?verbose", ok, "\r\n\r\n[+]linearizable_read ok\nok\n"),
        ("/readyz?verbose&exclude=non_learner", ok, "[+]data_corruption ok\n[+]linearizable_read"),
        ("/livez/linearizable_read", "HTTP/1.1 404 Not Found", "404 page not found"),
        ("/", "HTTP/1.1 404 Not Found", "404 page not found"),
    ] {
        let response = fetch(&server, "GET", target).await;
        assert!(response.starts_with(status) && response.contains(body), "{target}: {response}");
    }
    let rejected = fetch(&server, "POST", "/health").await;
    assert!(rejected.starts_with("HTTP/1.1 405"), "{rejected}");
}

#[tokio::test]
async fn rejects_grpc_over_http1() {
    let server = EtcdTestServer::new().await;
    let put = PutRequest { key: bytes("key"), ..PutRequest::default() }.encode_to_vec();
    let len = u8::try_from(put.len()).unwrap();
    let head = format!(
        "POST /etcdserverpb.KV/Put HTTP/1.1\r\nhost: etcd.test\r\nconnection: close\r\n\
         content-type: application/grpc\r\ncontent-length: {}\r\n\r\n",
        5 + len,
    );
    let request = [head.as_bytes(), &[0, 0, 0, 0, len], &put].concat();
    let response = exchange(server.dial(), &request).await;
    assert!(response.starts_with("HTTP/1.1 404"), "{response}");
    assert_eq!(server.get("key").await, None);
}

#[tokio::test]
async fn loopback_rejects_foreign_host_and_origin() {
    let server = EtcdTestServer::new().await;
    let address = server.listen().await;
    for (host, origin, status) in [
        (&*address.to_string(), "", "200"),
        (&format!("localhost:{}", address.port()), "", "200"),
        ("page.test", "", "403"),
        ("localhost", "origin: http://page.test\r\n", "403"),
    ] {
        for target in ["GET /health", "GET /metrics", "POST /v3/maintenance/status"] {
            let request =
                format!("{target} HTTP/1.1\r\nhost: {host}\r\n{origin}connection: close\r\n\r\n");
            let io = TcpStream::connect(address).await.unwrap();
            let response = exchange(io, request.as_bytes()).await;
            assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{request}{response}");
        }
    }
}

#[tokio::test]
async fn closes_connection_after_ping_timeout() {
    let ping_timeout = Duration::from_millis(1);
    let options = EtcdFrontOptions {
        ping_interval: Some(ping_timeout),
        ping_timeout,
        ..EtcdFrontOptions::default()
    };
    let server = EtcdTestServer::with_options(options).await;
    let mut io = server.dial();
    let (preface, settings) = (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", [0, 0, 0, 4, 0, 0, 0, 0, 0]);
    io.write_all(&[&preface[..], &settings].concat()).await.unwrap();
    let end = tokio::time::timeout(TIMEOUT, io.read_to_end(&mut Vec::new())).await;
    end.expect("the front closes the connection").unwrap();
}

#[tokio::test]
async fn full_keyspace_is_unhealthy_unless_excluded() {
    let server = EtcdTestServer::with_options(EtcdFrontOptions {
        quota_bytes: 2000,
        ..EtcdFrontOptions::default()
    })
    .await;
    let put = |key: &str, len: usize| PutRequest {
        key: bytes(key),
        value: bytes(&"v".repeat(len)),
        ..Default::default()
    };
    server.kv().put(put("a", 1700)).await.unwrap();
    server.kv().put(put("b", 700)).await.unwrap_err();
    let response = fetch(&server, "GET", "/health").await;
    assert!(response.starts_with("HTTP/1.1 503"), "{response}");
    assert!(response.contains(r#"{"health":"false","reason":"ALARM NOSPACE"}"#), "{response}");
    let excluded = fetch(&server, "GET", "/health?exclude=NOSPACE").await;
    assert!(excluded.starts_with("HTTP/1.1 200"), "{excluded}");
}

#[tokio::test]
async fn metrics_use_etcd_names() {
    let server = EtcdTestServer::new().await;
    server.put("key", "value").await;
    let page = fetch(&server, "GET", "/metrics").await;
    for line in [
        "etcd_server_has_leader 1",
        "etcd_server_is_leader 1",
        "etcd_server_leader_changes_seen_total 1",
        "etcd_cluster_version{cluster_version=\"3.6\"} 1",
        "etcd_mvcc_put_total 1",
        "etcd_debugging_mvcc_keys_total 1",
        "grpc_server_started_total{grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",\
         grpc_type=\"unary\"} 1",
        "grpc_server_handled_total{grpc_code=\"OK\",grpc_method=\"Put\",\
         grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"} 1",
        "grpc_server_handling_seconds_bucket{grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",\
         grpc_type=\"unary\",le=\"+Inf\"} 1",
        "grpc_server_handling_seconds_count{grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",\
         grpc_type=\"unary\"} 1",
        "etcd_server_proposals_failed_total 0",
    ] {
        assert!(page.lines().any(|found| found == line), "{line} is missing in {page}");
    }
    let value =
        |name: &str| page.lines().find_map(|line| line.strip_prefix(name)?.parse::<f64>().ok());
    // The put is a 12-byte message with a 5-byte prefix.
    let received = value("etcd_network_client_grpc_received_bytes_total ");
    assert_eq!(received, Some(17.0), "{page}");
    let sent = value("etcd_network_client_grpc_sent_bytes_total ");
    assert!(sent.is_some_and(|sent| sent > 5.0), "{page}");
    let (open, max) = (value("process_open_fds "), value("process_max_fds "));
    assert!(open.is_some_and(|open| open > 2.0) && open < max, "{page}");
    let address = server.listen().await;
    let _open = TcpStream::connect(address).await.unwrap();
    let request = format!("GET /metrics HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
    let page = exchange(TcpStream::connect(address).await.unwrap(), request.as_bytes()).await;
    for line in [
        "synod_front_connections_accepted_total{front=\"etcd\"} 2",
        "synod_front_connections_open{front=\"etcd\"} 2",
        "synod_front_connections_delayed_total{front=\"etcd\"} 0",
        "synod_front_connections_refused_total{front=\"etcd\",reason=\"tls\"} 0",
    ] {
        assert!(page.lines().any(|found| found == line), "{line} is missing in {page}");
    }
    let syncs = "etcd_disk_wal_fsync_duration_seconds";
    let count = value(&format!("{syncs}_count "));
    assert!(count.is_some_and(|count| count >= 1.0), "the put was synced: {page}");
    assert_eq!(value(&format!("{syncs}_bucket{{le=\"+Inf\"}} ")), count);
}
