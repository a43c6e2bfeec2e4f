//! Tests `synod migrate` while clients write to the source.
//!
//! Synod speaks etcd's API, so one Synod can be the source for another; `cargo xtask interop` does
//! the same with a real etcd.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use synod_etcd_proto::etcdserverpb::kv_client::KvClient;
use synod_etcd_proto::etcdserverpb::lease_client::LeaseClient;
use synod_etcd_proto::etcdserverpb::{
    AuthUserChangePasswordRequest, AuthenticateRequest, CompactionRequest, DeleteRangeRequest,
    LeaseGrantRequest, LeaseLeasesRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest, PutRequest,
    RangeRequest,
};
use synod_etcd_proto::mvccpb::KeyValue;
use tonic::Code;
use tonic::transport::{Channel, Endpoint};

use crate::cluster::WriteLoad;
use crate::home::WAIT_TIMEOUT;
use crate::process_cluster::ProcessCluster;
use crate::secured_cluster::{PASSWORD, SecuredCluster, with_token};
use crate::slow_link::SlowLink;

mod guards;

/// The etcd KV and lease clients for member n1.
struct KvLeaseClient {
    kv: KvClient<Channel>,
    lease: LeaseClient<Channel>,
}

impl KvLeaseClient {
    fn connect(cluster: &ProcessCluster) -> Self {
        let endpoint = Endpoint::from_shared(cluster.client_url("n1")).expect("a URL");
        let channel = endpoint.connect_lazy();
        let kv = KvClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
        Self { kv, lease: LeaseClient::new(channel) }
    }

    async fn put(&mut self, key: String, lease: i64) {
        let request =
            PutRequest { key: key.into(), value: "v".into(), lease, ..Default::default() };
        self.kv.put(request).await.expect("written");
    }

    async fn write(&mut self, key: &'static str, value: &'static str) {
        let request = PutRequest { key: key.into(), value: value.into(), ..Default::default() };
        self.kv.put(request).await.expect("written");
    }

    async fn value(&mut self, key: &'static str) -> Option<String> {
        let request = RangeRequest { key: key.into(), ..Default::default() };
        let mut found = self.kv.range(request).await.expect("read").into_inner().kvs;
        found.pop().map(|kv| String::from_utf8_lossy(&kv.value).into_owned())
    }

    async fn grant(&mut self, id: i64) {
        self.lease.lease_grant(LeaseGrantRequest { id, ttl: 600 }).await.expect("granted");
    }

    async fn revoke(&mut self, id: i64) {
        self.lease.lease_revoke(LeaseRevokeRequest { id }).await.expect("revoked");
    }

    fn range_all(revision: i64) -> RangeRequest {
        let (key, range_end) = (vec![0].into(), vec![0].into());
        RangeRequest { key, range_end, revision, ..Default::default() }
    }

    /// Returns all keys in creation order, and the current revision.
    async fn content(&mut self) -> (Vec<KeyValue>, i64) {
        let response = self.kv.range(Self::range_all(0)).await.expect("read").into_inner();
        let mut kvs = response.kvs;
        kvs.sort_by_key(|kv| kv.create_revision);
        (kvs, response.header.expect("a header").revision)
    }

    /// Returns the granted TTL of each lease.
    async fn leases(&mut self) -> BTreeMap<i64, i64> {
        let listed = self.lease.lease_leases(LeaseLeasesRequest {}).await.expect("listed");
        let mut leases = BTreeMap::new();
        for lease in listed.into_inner().leases {
            let request = LeaseTimeToLiveRequest { id: lease.id, keys: false };
            let status =
                self.lease.lease_time_to_live(request).await.expect("read TTL").into_inner();
            leases.insert(lease.id, status.granted_ttl);
        }
        leases
    }
}

/// A running `synod migrate`, killed on drop.
struct MigrateProcess {
    child: Child,
    stderr: mpsc::Receiver<String>,
}

impl MigrateProcess {
    fn start(
        old_cluster: &ProcessCluster,
        new_cluster: &ProcessCluster,
        extra_args: &[&str],
    ) -> Self {
        let source = old_cluster.client_url("n1").replace("http://", "etcd://");
        Self::with_args(&[&[&*source, "--to", &new_cluster.client_url("n1")], extra_args].concat())
    }

    fn with_args(args: &[&str]) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_synod"));
        command.arg("migrate").args(args);
        let mut child = command.stderr(Stdio::piped()).spawn().expect("spawn synod");
        let lines = BufReader::new(child.stderr.take().expect("piped stderr")).lines();
        let (sender, stderr) = mpsc::channel();
        // The thread exits when the child does, or when the receiver is dropped.
        thread::spawn(move || lines.map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Self { child, stderr }
    }

    /// Reads stderr until a line contains `needle`, and returns that line.
    fn wait_for(&mut self, needle: &str) -> String {
        let mut all = String::new();
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let remaining = deadline.saturating_duration_since(Instant::now());
            match self.stderr.recv_timeout(remaining) {
                Ok(line) if line.contains(needle) => return line,
                Ok(line) => all = all + &line + "\n",
                Err(error) => panic!("no {needle:?} ({error}) in:\n{all}"),
            }
        }
    }

    fn signal(&self, signal: &str) {
        let pid = self.child.id().to_string();
        let status = Command::new("kill").args([signal, &pid]).status().expect("run kill");
        assert!(status.success());
    }

    fn wait_for_exit(&mut self) -> Option<i32> {
        self.child.wait().expect("wait for exit").code()
    }
}

impl Drop for MigrateProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn migrates_under_write_load() {
    let (mut old_cluster, new_cluster) = (ProcessCluster::new(1), ProcessCluster::new(3));
    let (mut source, mut target) =
        (KvLeaseClient::connect(&old_cluster), KvLeaseClient::connect(&new_cluster));
    // Lock waiters queue by creation revision, so the migration must keep that order. Make it
    // differ from the key order.
    for lease in [0x7c, 0x7b, 0x7a] {
        source.grant(lease).await;
        source.put(format!("lock/{lease:x}"), lease).await;
    }
    for n in 0..500 {
        source.put(format!("before/{n}"), 0).await;
    }
    let load = WriteLoad::start(&old_cluster);

    // An interrupted migration leaves a partial copy, which the next one completes.
    let mut interrupted = MigrateProcess::start(&old_cluster, &new_cluster, &[]);
    interrupted.wait_for("copying");
    drop(interrupted);
    target.put("before/that was not there".into(), 0).await;
    let mut refused = MigrateProcess::start(&old_cluster, &new_cluster, &[]);
    refused.wait_for("pass --replace");
    assert_eq!(refused.wait_for_exit(), Some(4));

    let mut migration =
        MigrateProcess::start(&old_cluster, &new_cluster, &["--follow", "--replace"]);
    migration.wait_for("is in sync");
    source.grant(0x79).await;
    source.put("lock/79".into(), 0x79).await;
    source.put("after".into(), 0).await;
    load.check(&old_cluster).await;

    // Compact revisions that the migration has not seen, which forces a full copy.
    migration.signal("-STOP");
    old_cluster.kill("n1");
    old_cluster.start("n1", &[]);
    old_cluster.wait_until_ready("n1");
    source = KvLeaseClient::connect(&old_cluster);
    for n in 0..3 {
        source.put(format!("unseen/{n}"), 0).await;
    }
    let (_, revision) = source.content().await;
    let compaction = CompactionRequest { revision, physical: false };
    source.kv.compact(compaction).await.expect("compacted");
    migration.signal("-CONT");
    migration.wait_for("copying the differences again");
    migration.wait_for("is in sync");

    migration.signal("-INT");
    migration.wait_for("was copied;");
    assert_eq!(migration.wait_for_exit(), Some(0));

    let ((expected, newest), (found, _)) = (source.content().await, target.content().await);
    let without_revisions = |kvs: &[KeyValue]| -> BTreeMap<Vec<u8>, (Vec<u8>, i64)> {
        kvs.iter().map(|kv| (kv.key.to_vec(), (kv.value.to_vec(), kv.lease))).collect()
    };
    assert_eq!(without_revisions(&found), without_revisions(&expected));
    assert_eq!(target.leases().await, source.leases().await);
    let queue = found.iter().filter(|kv| kv.key.starts_with(b"lock/")).map(|kv| &kv.key[5..]);
    assert_eq!(queue.collect::<Vec<_>>(), [b"7c", b"7b", b"7a", b"79"]);
    // A client that still uses a revision of the source gets a compaction error, and must read
    // again.
    assert!(found.iter().all(|kv| kv.create_revision > newest));
    let error = target.kv.range(KvLeaseClient::range_all(newest)).await.expect_err("compacted");
    assert_eq!(error.code(), Code::OutOfRange, "{error:?}");

    let mut again = MigrateProcess::start(&old_cluster, &new_cluster, &["--replace"]);
    again.wait_for(" 0 keys were written");
    assert_eq!(again.wait_for_exit(), Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn cutover_fails_fast_if_source_is_down() {
    let (mut old_cluster, new_cluster) = (ProcessCluster::new(1), ProcessCluster::new(1));
    let mut migration = MigrateProcess::start(&old_cluster, &new_cluster, &["--follow"]);
    migration.wait_for("is in sync");
    old_cluster.kill("n1");
    migration.wait_for("source unreachable since");

    old_cluster.start("n1", &[]);
    old_cluster.wait_until_ready("n1");
    KvLeaseClient::connect(&old_cluster).put("later".into(), 0).await;
    let mut target = KvLeaseClient::connect(&new_cluster);
    while target.content().await.0.is_empty() {
        tokio::task::yield_now().await;
    }

    old_cluster.kill("n1");
    migration.wait_for("source unreachable since");
    let started = Instant::now();
    migration.signal("-INT");
    migration.wait_for("the source, etcd://");
    assert_eq!(migration.wait_for_exit(), Some(5));
    assert!(started.elapsed() < Duration::from_secs(30), "{:?}", started.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn migrates_with_tls_and_auth() {
    let (old_cluster, new_cluster) = (SecuredCluster::start(), SecuredCluster::start());
    let (mut source, mut target) = (
        KvLeaseClient::connect(&old_cluster.cluster),
        KvLeaseClient::connect(&new_cluster.cluster),
    );
    source.put("before".into(), 0).await;
    let password_file = old_cluster.enable_auth().await;
    let (from, to) = (old_cluster.tls_url(), new_cluster.tls_url());
    let (source_tls, target_tls) = (&old_cluster.pem_file, &new_cluster.pem_file);
    let source_tls =
        ["--source-cacert", source_tls, "--source-cert", source_tls, "--source-key", source_tls];
    let target_tls =
        ["--to", &to, "--to-cacert", target_tls, "--to-cert", target_tls, "--to-key", target_tls];
    let clusters = [&[&*from, "--follow"][..], &source_tls, &target_tls].concat();
    let mut unauthorized = MigrateProcess::with_args(&clusters);
    unauthorized.wait_for("permission denied");
    assert_eq!(unauthorized.wait_for_exit(), Some(6));

    let user = ["--source-user", "root", "--source-password-file", &password_file];
    let mut migration = MigrateProcess::with_args(&[&clusters[..], &user].concat());
    migration.wait_for("is in sync");
    // Setting the password revokes all tokens, even if the password is unchanged.
    let (name, password) = ("root".to_owned(), PASSWORD.to_owned());
    let login = AuthenticateRequest { name: name.clone(), password: password.clone() };
    let mut users = old_cluster.auth_client();
    let token = users.authenticate(login.clone()).await.expect("authenticate").into_inner().token;
    let change = AuthUserChangePasswordRequest { name, password, ..Default::default() };
    users.user_change_password(with_token(change, &token)).await.expect("changed");
    let token = users.authenticate(login).await.expect("authenticate").into_inner().token;
    let put = PutRequest { key: "after".into(), value: "v".into(), ..Default::default() };
    source.kv.put(with_token(put, &token)).await.expect("written");
    migration.signal("-INT");
    migration.wait_for("was copied;");
    assert_eq!(migration.wait_for_exit(), Some(0));
    let (found, _) = target.content().await;
    let keys: Vec<_> = found.iter().map(|kv| &kv.key[..]).collect();
    assert_eq!(keys, [&b"before"[..], b"after"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn migrates_prefix_with_limited_permissions() {
    let (old_cluster, new_cluster) = (SecuredCluster::start(), ProcessCluster::new(1));
    let (mut source, mut target) =
        (KvLeaseClient::connect(&old_cluster.cluster), KvLeaseClient::connect(&new_cluster));
    source.put("part/key".into(), 0).await;
    source.put("secret".into(), 0).await;
    old_cluster.add_reader("part/", "part0").await;
    let password_file = old_cluster.enable_auth().await;
    let user = ["--source-user", "reader", "--source-password-file", &password_file];
    let prefix_args = ["--prefix", "part/", "--follow"];
    let mut migration = MigrateProcess::start(
        &old_cluster.cluster,
        &new_cluster,
        &[&user[..], &prefix_args].concat(),
    );
    migration.wait_for("is in sync");
    let login = AuthenticateRequest { name: "root".into(), password: PASSWORD.into() };
    let token = old_cluster
        .auth_client()
        .authenticate(login)
        .await
        .expect("authenticate")
        .into_inner()
        .token;
    for key in ["part/later", "secret"] {
        let put = PutRequest { key: key.into(), value: "v".into(), ..Default::default() };
        source.kv.put(with_token(put, &token)).await.expect("written");
    }
    let delete = DeleteRangeRequest { key: "part/key".into(), ..Default::default() };
    source.kv.delete_range(with_token(delete, &token)).await.expect("deleted");
    migration.signal("-INT");
    migration.wait_for("was copied;");
    assert_eq!(migration.wait_for_exit(), Some(0));
    let (found, _) = target.content().await;
    let keys: Vec<_> = found.iter().map(|kv| &kv.key[..]).collect();
    assert_eq!(keys, [&b"part/later"[..]]);
}

/// One round trip on this link takes longer than the interval between lease polls.
#[tokio::test(flavor = "multi_thread")]
async fn follows_new_leases_over_slow_link() {
    let (old_cluster, new_cluster) = (ProcessCluster::new(1), ProcessCluster::new(1));
    let address = old_cluster.client_url("n1").replace("http://", "");
    let link = SlowLink::new(&address, Duration::from_millis(300)).await;
    let source = format!("etcd://{}", link.address);
    let mut migration =
        MigrateProcess::with_args(&[&source, "--to", &new_cluster.client_url("n1"), "--follow"]);
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let mut writer = KvLeaseClient::connect(&old_cluster);
    let writing = tokio::spawn(async move {
        let mut stopped = stopped;
        let mut id = 0x1000;
        while stopped.try_recv().is_err() {
            id += 1;
            writer.grant(id).await;
            writer.put(format!("leased/{id}"), id).await;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
    migration.wait_for("is in sync");
    let (mut source, mut target) =
        (KvLeaseClient::connect(&old_cluster), KvLeaseClient::connect(&new_cluster));
    let written = source.content().await.0.len();
    let followed = async {
        while target.content().await.0.len() <= written {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, followed).await.expect("the migration stalled");
    // The cutover finishes even though new leases keep arriving.
    migration.signal("-INT");
    migration.wait_for("was copied;");
    assert_eq!(migration.wait_for_exit(), Some(0));
    let _ = stop.send(());
    writing.await.expect("writer panicked");
}
