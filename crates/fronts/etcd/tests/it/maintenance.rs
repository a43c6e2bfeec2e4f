//! Tests of status, members, alarms, hashes and backups.

use synod_etcd::EtcdFrontOptions;
use synod_etcd_proto::etcdserverpb::{
    AlarmRequest, AlarmType, CompactionRequest, DefragmentRequest, DeleteRangeRequest,
    DowngradeRequest, HashKvRequest, MemberAddRequest, MemberListRequest, MemberPromoteRequest,
    MemberRemoveRequest, MoveLeaderRequest, PutRequest, SnapshotRequest, StatusRequest,
};
use synod_etcd_proto::health::HealthCheckRequest;
use synod_etcd_proto::health::health_client::HealthClient;
use tonic::{Code, Request};

use crate::test_server::{EtcdTestServer, assert_rejected, bytes, origin};

#[tokio::test]
async fn status_reports_leader_and_size() {
    let server = EtcdTestServer::new().await;
    let status = async || server.maintenance().status(StatusRequest {}).await.unwrap().into_inner();
    let empty = status().await;
    server.put("key", &"v".repeat(1000)).await;
    let full = status().await;
    let header = full.header.unwrap();
    assert_eq!((full.leader, header.revision), (header.member_id, 2));
    assert_eq!(full.version, EtcdFrontOptions::default().version);
    assert!(full.raft_applied_index > empty.raft_applied_index && full.raft_term > 0);
    assert!(full.db_size > empty.db_size + 1000 && full.db_size == full.db_size_in_use);
    assert_eq!((full.db_size_quota, full.errors.len(), full.is_learner), (2 << 30, 0, false));
    assert!(server.maintenance().defragment(DefragmentRequest {}).await.is_ok());
}

#[tokio::test]
async fn no_space_alarm_is_raised_and_clears_itself() {
    let server = EtcdTestServer::with_options(EtcdFrontOptions {
        quota_bytes: 100_000,
        ..EtcdFrontOptions::default()
    })
    .await;
    let put = |key: &str| PutRequest {
        key: bytes(key),
        value: bytes(&"v".repeat(40_000)),
        ..PutRequest::default()
    };
    let alarms = async || {
        let request = AlarmRequest::default();
        server.maintenance().alarm(request).await.unwrap().into_inner().alarms
    };
    server.kv().put(put("a")).await.unwrap();
    server.kv().put(put("b")).await.unwrap();
    assert!(alarms().await.is_empty());
    let rejected = server.kv().put(put("c")).await;
    let expected = "etcdserver: mvcc: database space exceeded";
    assert_rejected(rejected, Code::ResourceExhausted, expected);
    // One write was rejected, but smaller ones still fit.
    assert!(alarms().await.is_empty());
    let filling = PutRequest { value: bytes(&"v".repeat(17_000)), ..put("c") };
    server.kv().put(filling).await.unwrap();
    assert_rejected(server.kv().put(put("d")).await, Code::ResourceExhausted, expected);
    let [alarm] = alarms().await[..] else { panic!("one alarm") };
    assert_eq!(alarm.alarm(), AlarmType::Nospace);

    let delete = DeleteRangeRequest { key: bytes("a"), ..DeleteRangeRequest::default() };
    server.kv().delete_range(delete).await.unwrap();
    // The deletion event retains the old value until it is compacted too.
    let after_deletion = server.put("e", "").await;
    let compact = CompactionRequest { revision: after_deletion, physical: true };
    server.kv().compact(compact).await.unwrap();
    assert!(alarms().await.is_empty());
}

#[tokio::test]
async fn equal_data_has_equal_hashes() {
    let server = EtcdTestServer::new().await;
    let hash = async |revision| {
        let request = HashKvRequest { revision };
        server.maintenance().hash_kv(request).await.unwrap().into_inner()
    };
    for n in 0..1500 {
        server.put(&n.to_string(), "v").await;
    }
    let before = hash(0).await;
    assert_eq!((before.hash_revision, before.compact_revision), (1501, -1));
    server.put("1499", "w").await;
    assert_ne!(hash(0).await.hash, before.hash);
    assert_eq!(hash(1501).await.hash, before.hash);
    let ahead = server.maintenance().hash_kv(HashKvRequest { revision: 9999 }).await;
    let expected = "etcdserver: mvcc: required revision is a future revision";
    assert_rejected(ahead, Code::OutOfRange, expected);
}

#[tokio::test]
async fn backup_is_padded_and_checksummed() {
    let server = EtcdTestServer::new().await;
    for n in 0..200 {
        server.put(&n.to_string(), &"v".repeat(1000)).await;
    }
    let response = server.maintenance().snapshot(SnapshotRequest {}).await;
    let mut parts = response.unwrap().into_inner();
    let (mut saved, mut remaining) = (Vec::new(), None);
    while let Some(part) = parts.message().await.unwrap() {
        if let Some(remaining) = remaining
            && remaining > 0
        {
            assert_eq!(part.remaining_bytes, remaining - part.blob.len() as u64);
        }
        remaining = Some(part.remaining_bytes);
        saved.extend_from_slice(&part.blob);
    }
    assert!(saved.len() > 200_000);
    let (content, hash) = saved.split_at(saved.len() - 32);
    assert_eq!(content.len() % 512, 0);
    assert_eq!(hash, &synod_crypto::sha256(content)[..]);
}

#[tokio::test]
async fn lists_single_member_and_rejects_invalid_changes() {
    let server = EtcdTestServer::new().await;
    let request = MemberListRequest { linearizable: true };
    let list = server.cluster().member_list(request).await.unwrap().into_inner();
    let [member] = &list.members[..] else { panic!("one member: {list:?}") };
    assert_eq!(member.name, "alone");
    assert_eq!(member.client_ur_ls, ["http://127.0.0.1:2379"]);

    let unknown = server.cluster().member_remove(MemberRemoveRequest { id: 1 }).await;
    assert_rejected(unknown, Code::NotFound, "etcdserver: member not found");
    let last = server.cluster().member_remove(MemberRemoveRequest { id: member.id }).await;
    let expected = "etcdserver: re-configuration failed due to not enough started members";
    assert_rejected(last, Code::FailedPrecondition, expected);
    let voter = server.cluster().member_promote(MemberPromoteRequest { id: member.id }).await;
    let expected = "etcdserver: can only promote a learner member";
    assert_rejected(voter, Code::FailedPrecondition, expected);
    let bad = MemberAddRequest { peer_ur_ls: vec!["nowhere".into()], is_learner: false };
    let rejected = server.cluster().member_add(bad).await;
    let expected = "etcdserver: given member URLs are invalid";
    assert_rejected(rejected, Code::InvalidArgument, expected);

    let moved = MoveLeaderRequest { target_id: member.id };
    assert!(server.maintenance().move_leader(moved).await.is_ok());
    let rejected = server.maintenance().move_leader(MoveLeaderRequest { target_id: 1 }).await;
    assert_rejected(rejected, Code::FailedPrecondition, "etcdserver: bad leader transferee");
}

#[tokio::test]
async fn rejects_downgrade() {
    let server = EtcdTestServer::new().await;
    let invalid = Code::InvalidArgument;
    for (version, expected) in [
        ("3.5.0", "etcdserver: invalid downgrade target version"),
        ("old", "etcdserver: wrong downgrade target version format"),
    ] {
        let request = DowngradeRequest { action: 0, version: version.into() };
        assert_rejected(server.maintenance().downgrade(request).await, invalid, expected);
    }
}

#[tokio::test]
async fn serves_calls_that_require_leader() {
    let server = EtcdTestServer::new().await;
    let mut request = Request::new(synod_etcd_proto::etcdserverpb::RangeRequest {
        key: bytes("key"),
        ..Default::default()
    });
    request.metadata_mut().insert("hasleader", "true".parse().unwrap());
    assert!(server.kv().range(request).await.is_ok());
}

#[tokio::test]
async fn health_service_reports_serving() {
    let server = EtcdTestServer::new().await;
    let mut health = HealthClient::with_origin(server.connect().await, origin());
    let status = health.check(HealthCheckRequest::default()).await.unwrap().into_inner();
    assert_eq!(status.status, 1);
    let unknown = health.check(HealthCheckRequest { service: "other".into() }).await;
    assert_rejected(unknown, Code::NotFound, "unknown service");
    let mut watch = health.watch(HealthCheckRequest::default()).await.unwrap().into_inner();
    assert_eq!(watch.message().await.unwrap().unwrap().status, 1);
}
