//! Tests against the fronts of a three-member cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use synod_etcd::{EtcdFront, EtcdFrontOptions};
use synod_etcd_proto::etcdserverpb::auth_client::AuthClient;
use synod_etcd_proto::etcdserverpb::cluster_client::ClusterClient;
use synod_etcd_proto::etcdserverpb::kv_client::KvClient;
use synod_etcd_proto::etcdserverpb::{
    AuthDisableRequest, AuthEnableRequest, AuthUserAddRequest, AuthUserGrantRoleRequest,
    MemberAddRequest, MemberRemoveRequest, MemberUpdateRequest, PutRequest,
};
use synod_member::{InitialCluster, Member, PeerNetworkOptions};
use synod_net::PeerSecurity;
use synod_store::Cluster as _;
use synod_task::Tasks;
use tempfile::TempDir;

use crate::test_server::{GrpcTestConnection, TIMEOUT, bytes, origin};

/// Three members with a front each.
struct TestCluster {
    members: Vec<Member>,
    fronts: Vec<EtcdFront>,
    tasks: Tasks,
    _directory: TempDir,
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        self.tasks.cancel();
    }
}

impl TestCluster {
    /// Starts the cluster. Tests run in parallel, so each must pass a different peer port.
    async fn new(port: u16) -> Self {
        let directory = tempfile::tempdir().unwrap();
        // All of 127.0.0.0/8 is loopback, so each test process derives its own addresses.
        let [low, high, ..] = std::process::id().to_le_bytes();
        let address = |name: &str| format!("127.{}.{low}.{}:{port}", high | 128, &name[1..]);
        let names = ["n1", "n2", "n3"];
        let pairs = names.map(|name| format!("{name}=http://{}", address(name)));
        let initial = InitialCluster::parse("test", &pairs.join(",")).unwrap();
        let tasks = Tasks::new();
        let members = names.map(|name| {
            let mut options = synod_member::MemberOptions::new(directory.path().join(name));
            options.bootstrap = Some(initial.bootstrap_config(name).unwrap());
            let (listen, security) = (address(name).parse().unwrap(), PeerSecurity::LoopbackOnly);
            options.network = Some(PeerNetworkOptions { listen, security, authority: None });
            Member::open(options).unwrap()
        });
        let mut fronts = Vec::new();
        for member in &members {
            let (store, cluster) = (Arc::new(member.store()), Arc::new(member.cluster()));
            fronts.push(
                EtcdFront::new(store, cluster, EtcdFrontOptions::default(), &tasks).await.unwrap(),
            );
        }
        Self { members: members.into(), fronts, tasks, _directory: directory }
    }

    /// Waits until all members reach the same applied index, then compares their digests.
    async fn converge(&self) {
        loop {
            let mut states = Vec::new();
            for member in &self.members {
                let status = member.cluster().status().await.unwrap();
                states.push((status.applied, status.digest));
            }
            if states.iter().all(|state| state.0 == states[0].0) {
                assert!(states.iter().all(|state| *state == states[0]), "{states:?}");
                return;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

/// Regression test for etcd #14571 (E3 in `docs/internals/etcd-bugs.md`): each member authorized
/// log entries against its own cache of users and roles, so states diverged while authentication
/// was being enabled.
#[tokio::test(flavor = "multi_thread")]
async fn members_agree_after_toggling_auth_under_load() {
    let cluster = TestCluster::new(2380).await;
    let root = GrpcTestConnection::with_certificate(&cluster.fronts[0], "root").await;
    let mut auth = AuthClient::with_origin(root, origin());
    let name = String::from("root");
    let user =
        AuthUserAddRequest { name: name.clone(), password: name.clone(), ..Default::default() };
    auth.user_add(user).await.unwrap();
    let grant = AuthUserGrantRoleRequest { user: name.clone(), role: name };
    auth.user_grant_role(grant).await.unwrap();

    let should_stop = Arc::new(AtomicBool::new(false));
    let mut writers = Vec::new();
    for front in &cluster.fronts {
        for user in ["root", "nobody"] {
            let connection = GrpcTestConnection::with_certificate(front, user).await;
            let (mut kv, should_stop) =
                (KvClient::with_origin(connection, origin()), should_stop.clone());
            writers.push(tokio::spawn(async move {
                let (mut succeeded, mut rejected) = (0, 0);
                while !should_stop.load(Ordering::Relaxed) {
                    let put = PutRequest { key: bytes(user), ..PutRequest::default() };
                    *if kv.put(put).await.is_ok() { &mut succeeded } else { &mut rejected } += 1;
                }
                (succeeded, rejected)
            }));
        }
    }
    for _ in 0..10 {
        auth.auth_enable(AuthEnableRequest {}).await.unwrap();
        auth.auth_disable(AuthDisableRequest {}).await.unwrap();
    }
    should_stop.store(true, Ordering::Relaxed);
    let (mut succeeded, mut rejected) = (0, 0);
    for writer in writers {
        let counts = writer.await.unwrap();
        (succeeded, rejected) = (succeeded + counts.0, rejected + counts.1);
    }
    assert!(succeeded > 0 && rejected > 0, "{succeeded} done, {rejected} refused");
    tokio::time::timeout(TIMEOUT, cluster.converge()).await.expect("the members converge");
}

/// kubeadm builds `--initial-cluster` from these lists.
#[tokio::test(flavor = "multi_thread")]
async fn membership_changes_return_updated_list() {
    let cluster = TestCluster::new(2381).await;
    let listeners = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let [first, second] =
        listeners.each_ref().map(|it| vec![format!("http://{}", it.local_addr().unwrap())]);
    for front in cluster.fronts.iter().cycle().take(9) {
        let mut client = ClusterClient::with_origin(
            GrpcTestConnection::with_certificate(front, "root").await,
            origin(),
        );
        let add = MemberAddRequest { peer_ur_ls: first.clone(), is_learner: true };
        let added = client.member_add(add).await.unwrap().into_inner();
        let member = added.member.unwrap();
        assert!(added.members.len() == 4 && added.members.contains(&member), "{:?}", added.members);

        let update = MemberUpdateRequest { id: member.id, peer_ur_ls: second.clone() };
        let members = client.member_update(update).await.unwrap().into_inner().members;
        assert!(
            members.iter().any(|it| it.id == member.id && it.peer_ur_ls == second),
            "{members:?}"
        );

        let remove = MemberRemoveRequest { id: member.id };
        assert_eq!(client.member_remove(remove).await.unwrap().into_inner().members.len(), 3);
    }
}
