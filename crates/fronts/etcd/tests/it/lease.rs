//! Tests of the Lease service.

use std::time::Duration;

use futures_util::stream::iter;
use synod_etcd_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseLeasesRequest,
    LeaseRevokeRequest, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, PutRequest,
};
use tonic::Code;

use crate::test_server::{EtcdTestServer, assert_rejected, bytes};

async fn grant(server: &EtcdTestServer, id: i64, ttl: i64) -> LeaseGrantResponse {
    let grant = LeaseGrantRequest { ttl, id };
    server.lease().lease_grant(grant).await.unwrap().into_inner()
}

async fn time_to_live(server: &EtcdTestServer, id: i64) -> LeaseTimeToLiveResponse {
    let request = LeaseTimeToLiveRequest { id, keys: true };
    server.lease().lease_time_to_live(request).await.unwrap().into_inner()
}

async fn put(server: &EtcdTestServer, key: &str, lease: i64) {
    let put = PutRequest { key: bytes(key), lease, ..PutRequest::default() };
    server.kv().put(put).await.unwrap();
}

#[tokio::test]
async fn grant_assigns_id_and_enforces_ttl_limits() {
    let server = EtcdTestServer::new().await;
    let granted = grant(&server, 0, 100).await;
    assert!(granted.id > 0 && granted.ttl == 100, "{granted:?}");
    assert_eq!(grant(&server, 7, 1).await.ttl, 2);
    let again = server.lease().lease_grant(LeaseGrantRequest { ttl: 9, id: 7 }).await;
    assert_rejected(again, Code::FailedPrecondition, "etcdserver: lease already exists");
    let long = LeaseGrantRequest { ttl: 9_000_000_001, id: 0 };
    let rejected = server.lease().lease_grant(long).await;
    assert_rejected(rejected, Code::OutOfRange, "etcdserver: too large lease TTL");
    let leases = server.lease().lease_leases(LeaseLeasesRequest {}).await.unwrap().into_inner();
    let mut ids: Vec<_> = leases.leases.iter().map(|lease| lease.id).collect();
    ids.sort_unstable();
    assert_eq!(ids, [7, granted.id]);
}

#[tokio::test]
async fn time_to_live_returns_ttl_and_keys() {
    let server = EtcdTestServer::new().await;
    grant(&server, 7, 100).await;
    put(&server, "b", 7).await;
    put(&server, "a", 7).await;
    let alive = time_to_live(&server, 7).await;
    assert!((90..=100).contains(&alive.ttl), "{alive:?}");
    assert_eq!((alive.granted_ttl, alive.keys), (100, vec![bytes("a"), bytes("b")]));
    let gone = time_to_live(&server, 8).await;
    assert_eq!((gone.id, gone.ttl, gone.granted_ttl), (8, -1, 0));
}

#[tokio::test]
async fn revoke_deletes_attached_keys() {
    let server = EtcdTestServer::new().await;
    grant(&server, 7, 100).await;
    put(&server, "key", 7).await;
    let revoke = LeaseRevokeRequest { id: 7 };
    server.lease().lease_revoke(revoke).await.unwrap();
    assert_eq!(server.get("key").await, None);
    let again = server.lease().lease_revoke(revoke).await;
    assert_rejected(again, Code::NotFound, "etcdserver: requested lease not found");
}

#[tokio::test]
async fn keep_alive_returns_zero_ttl_for_unknown_lease() {
    let server = EtcdTestServer::new().await;
    grant(&server, 7, 100).await;
    let requests = iter([7, 8, 7].map(|id| LeaseKeepAliveRequest { id }));
    let responses = server.lease().lease_keep_alive(requests).await.unwrap().into_inner();
    let mut responses = Box::pin(responses);
    for expected in [(7, 100), (8, 0), (7, 100)] {
        let next = tokio::time::timeout(Duration::from_secs(30), responses.message());
        let response = next.await.expect("in time").unwrap().expect("one response per request");
        assert_eq!((response.id, response.ttl), expected);
        assert!(response.header.is_some());
    }
    assert_eq!(responses.message().await.unwrap(), None, "the stream ends after the last request");
}
