//! Tests of the front on a PBFT member.

use std::sync::Arc;

use synod_crypto::ed25519::SigningKey;
use synod_etcd::{EtcdFront, EtcdFrontOptions};
use synod_etcd_proto::VERIFIED_HEADER;
use synod_etcd_proto::etcdserverpb::cluster_client::ClusterClient;
use synod_etcd_proto::etcdserverpb::kv_client::KvClient;
use synod_etcd_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use synod_etcd_proto::etcdserverpb::{MemberListRequest, PutRequest, StatusRequest};
use synod_etcd_store::EtcdStore;
use synod_member::pbft::{PbftMember, PbftMemberOptions};
use synod_pbft::{EpochChain, Roster, RosterMember, Signer};
use synod_serve::{ConnectionLimit, ConnectionMetrics, FrontListener, FrontServer};
use synod_store::Error;
use synod_task::Tasks;
use tempfile::TempDir;

use crate::http::exchange;
use crate::test_server::{EtcdTestServer, GrpcTestConnection, dial, origin};

/// Starts four PBFT members, and a front on the first.
async fn start(directory: &TempDir, tasks: &Tasks) -> (Vec<PbftMember>, EtcdFront) {
    let key = |seed| SigningKey::from_seed([seed; 32]);
    let member = |seed: u8| {
        let peer = synod_testkit::reserved_address_on([127, 0, 1, seed].into());
        let (name, address) = (format!("m{seed}"), peer.to_string());
        RosterMember {
            id: RosterMember::id_of(&name),
            name,
            key: Signer::public_key(&key(seed)),
            peer_address: address.clone(),
            client_address: address,
            operator: String::new(),
        }
    };
    let roster = Roster::new("test".into(), (1..=4).map(member).collect(), Vec::new()).unwrap();
    let open = |(member, seed): (&RosterMember, u8)| {
        let (dir, peer) = (directory.path().join(&member.name), member.peer_address.parse());
        let mut options =
            PbftMemberOptions::new(dir, key(seed), EpochChain::new(roster.clone()), peer.unwrap());
        options.replica.machine.segment_bytes = 8 << 20;
        PbftMember::open(options).unwrap()
    };
    let members: Vec<_> = roster.members().iter().zip(1..).map(open).collect();
    let (store, cluster) = (Arc::new(members[0].store()), Arc::new(members[0].cluster()));
    (members, EtcdFront::new(store, cluster, EtcdFrontOptions::default(), tasks).await.unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn pbft_member_marks_responses_unverified() {
    let (directory, tasks) = (tempfile::tempdir().unwrap(), Tasks::new());
    let (_members, front) = start(&directory, &tasks).await;
    let connection = GrpcTestConnection::open(&front).await;
    let mut maintenance = MaintenanceClient::with_origin(connection.clone(), origin());
    let (headers, status, _) = maintenance.status(StatusRequest {}).await.unwrap().into_parts();
    assert_eq!(headers.get(VERIFIED_HEADER).unwrap(), "no");
    assert!(status.version.ends_with("+unverified") && status.errors.is_empty(), "{status:?}");
    let mut cluster = ClusterClient::with_origin(connection.clone(), origin());
    let list = cluster.member_list(MemberListRequest::default()).await.unwrap().into_inner();
    assert!(list.members.iter().any(|member| member.name == "m1 (unverified)"), "{list:?}");
    let rejected = KvClient::with_origin(connection, origin()).put(PutRequest::default()).await;
    assert_eq!(rejected.unwrap_err().metadata().get(VERIFIED_HEADER).unwrap(), "no");
    let json = "POST /v3/kv/range HTTP/1.1\r\nhost: etcd.test\r\nconnection: close\r\n\
                content-length: 14\r\n\r\n{\"key\":\"YQ==\"}";
    let response = exchange(dial(&front, None), json.as_bytes()).await;
    assert!(
        response.contains("200 OK") && response.contains("synod-verified: no\r\n"),
        "{response}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_store_rejects_unverified_by_default() {
    let (directory, tasks) = (tempfile::tempdir().unwrap(), Tasks::new());
    let (_members, front) = start(&directory, &tasks).await;
    let listener = FrontListener::tcp(([127, 0, 0, 1], 0).into()).await.unwrap();
    let options =
        synod_etcd_store::EtcdStoreOptions::new([listener.address().unwrap().to_string()]);
    FrontServer::new("etcd", [listener], &ConnectionLimit::new(8), front)
        .start(&ConnectionMetrics::default(), &tasks);
    let rejected = EtcdStore::connect(options.clone()).await.unwrap_err();
    assert!(
        matches!(&rejected, Error::Unsupported { feature } if feature.contains("Apps cannot run"))
    );
    EtcdStore::connect(synod_etcd_store::EtcdStoreOptions { allow_unverified: true, ..options })
        .await
        .unwrap();
}

#[tokio::test]
async fn raft_member_omits_verified_header() {
    let server = EtcdTestServer::new().await;
    let status = server.maintenance().status(StatusRequest {}).await;
    assert!(!status.unwrap().metadata().contains_key(VERIFIED_HEADER));
}
