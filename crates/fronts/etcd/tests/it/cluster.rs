//! Fronts of several members.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use synod_etcd::{Front, Options};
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

use crate::world::{Connection, SOON, bytes, origin};

/// Three members with a front each.
struct Cluster {
    members: Vec<Member>,
    fronts: Vec<Front>,
    tasks: Tasks,
    _directory: TempDir,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.tasks.cancel();
    }
}

impl Cluster {
    /// Each test passes its own peer port.
    async fn new(port: u16) -> Self {
        let directory = tempfile::tempdir().unwrap();
        // All of 127.0.0.0/8 is this machine, and each process has addresses of its own.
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
            fronts.push(Front::new(store, cluster, Options::default(), &tasks).await.unwrap());
        }
        Self { members: members.into(), fronts, tasks, _directory: directory }
    }

    /// Waits until all members have applied the same, and compares their states.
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

/// E3, etcd #14571: each member decided by its own memory of users and roles whether an entry counts,
/// so that the states went apart while authentication was switched on.
#[tokio::test(flavor = "multi_thread")]
async fn switching_authentication_under_load_leaves_the_members_alike() {
    let cluster = Cluster::new(2380).await;
    let root = Connection::certified(&cluster.fronts[0], "root").await;
    let mut auth = AuthClient::with_origin(root, origin());
    let name = String::from("root");
    let user =
        AuthUserAddRequest { name: name.clone(), password: name.clone(), ..Default::default() };
    auth.user_add(user).await.unwrap();
    let grant = AuthUserGrantRoleRequest { user: name.clone(), role: name };
    auth.user_grant_role(grant).await.unwrap();

    let is_over = Arc::new(AtomicBool::new(false));
    let mut writers = Vec::new();
    for front in &cluster.fronts {
        for user in ["root", "nobody"] {
            let connection = Connection::certified(front, user).await;
            let (mut kv, is_over) = (KvClient::with_origin(connection, origin()), is_over.clone());
            writers.push(tokio::spawn(async move {
                let (mut done, mut refused) = (0, 0);
                while !is_over.load(Ordering::Relaxed) {
                    let put = PutRequest { key: bytes(user), ..PutRequest::default() };
                    *if kv.put(put).await.is_ok() { &mut done } else { &mut refused } += 1;
                }
                (done, refused)
            }));
        }
    }
    for _ in 0..10 {
        auth.auth_enable(AuthEnableRequest {}).await.unwrap();
        auth.auth_disable(AuthDisableRequest {}).await.unwrap();
    }
    is_over.store(true, Ordering::Relaxed);
    let (mut done, mut refused) = (0, 0);
    for writer in writers {
        let counts = writer.await.unwrap();
        (done, refused) = (done + counts.0, refused + counts.1);
    }
    assert!(done > 0 && refused > 0, "{done} done, {refused} refused");
    tokio::time::timeout(SOON, cluster.converge()).await.expect("the members are level");
}

/// kubeadm builds `--initial-cluster` from these lists.
#[tokio::test(flavor = "multi_thread")]
async fn every_member_returns_the_list_after_the_change() {
    let cluster = Cluster::new(2381).await;
    let listeners = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let [first, second] =
        listeners.each_ref().map(|it| vec![format!("http://{}", it.local_addr().unwrap())]);
    for front in cluster.fronts.iter().cycle().take(9) {
        let mut client =
            ClusterClient::with_origin(Connection::certified(front, "root").await, origin());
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
