//! Runs the conformance suite and failover tests against a real etcd, if one is installed.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{env, io};

use futures_util::future::join_all;
use synod_etcd_proto::etcdserverpb::auth_client::AuthClient;
use synod_etcd_proto::etcdserverpb::cluster_client::ClusterClient;
use synod_etcd_proto::etcdserverpb::{
    AuthEnableRequest, AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserGrantRoleRequest,
    AuthenticateRequest, MemberAddRequest,
};
use synod_etcd_store::{EtcdCredentials, EtcdStore, EtcdStoreOptions};
use synod_keyspace::Error as KeyspaceError;
use synod_store::{
    Consistency, Error, KeyRange, Op, Put, RangeRequest, Revision, SYNOD, Store, Txn, TxnResponse,
    WatchRequest,
};
use synod_testkit::conformance;
use tonic::transport::{Channel, Endpoint};

/// Ports are chosen before etcd binds them, so another process may take them first.
const START_ATTEMPTS: usize = 5;

/// The delay between connection attempts while etcd starts.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Long enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Watches that are opened at once.
const WATCHES: usize = 20;

/// A single-member etcd in a temporary directory.
struct EtcdTestProcess {
    process: Child,
    address: String,
    _directory: tempfile::TempDir,
}

impl Drop for EtcdTestProcess {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl EtcdTestProcess {
    async fn start(program: &Path) -> (Self, EtcdStore) {
        for _ in 0..START_ATTEMPTS {
            let mut etcd = Self::spawn(program);
            let options = EtcdStoreOptions::new([etcd.address.clone()]);
            if let Some(store) = etcd.connect(options).await {
                return (etcd, store);
            }
        }
        panic!("{} failed to start", program.display());
    }

    fn spawn(program: &Path) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let [client, peer] = [(); 2].map(|()| synod_testkit::reserved_address().to_string());
        let url = |address: &str| format!("http://{address}");
        let process = Command::new(program)
            .arg("--data-dir")
            .arg(directory.path().join("data"))
            .args(["--listen-client-urls", &url(&client), "--advertise-client-urls", &url(&client)])
            .args(["--listen-peer-urls", &url(&peer), "--initial-advertise-peer-urls", &url(&peer)])
            .args(["--initial-cluster", &format!("default={}", url(&peer))])
            .args(["--log-level", "error", "--unsafe-no-fsync"])
            // Elect the leader after 100 ms instead of a second.
            .args(["--heartbeat-interval", "10", "--election-timeout", "100"])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        Self { process, address: client, _directory: directory }
    }

    /// Breaks the quorum by adding a member that never starts.
    async fn lose_quorum(&self) {
        let channel = Endpoint::from_shared(format!("http://{}", self.address)).unwrap();
        let peer_urls = vec!["http://127.0.0.1:1".to_owned()];
        let add = MemberAddRequest { peer_ur_ls: peer_urls, ..MemberAddRequest::default() };
        ClusterClient::new(channel.connect_lazy()).member_add(add).await.unwrap();
    }

    fn auth_client(&self) -> AuthClient<Channel> {
        let endpoint = Endpoint::from_shared(format!("http://{}", self.address)).unwrap();
        AuthClient::new(endpoint.connect_lazy())
    }

    /// Adds the root user, without enabling authentication.
    async fn add_root(&self) -> EtcdCredentials {
        let (name, password) = ("root".to_owned(), "secret".to_owned());
        let user = EtcdCredentials { name: name.clone(), password: password.clone() };
        let added = AuthUserAddRequest { name: name.clone(), password, ..Default::default() };
        self.auth_client().user_add(added).await.unwrap();
        let role = AuthUserGrantRoleRequest { user: name.clone(), role: name };
        self.auth_client().user_grant_role(role).await.unwrap();
        user
    }

    /// Invalidates the user's tokens by setting the same password again.
    async fn invalidate_tokens(&self, EtcdCredentials { name, password }: EtcdCredentials) {
        let login = AuthenticateRequest { name: name.clone(), password: password.clone() };
        let token = self.auth_client().authenticate(login).await.unwrap().into_inner().token;
        let change = AuthUserChangePasswordRequest { name, password, ..Default::default() };
        let mut change = tonic::Request::new(change);
        change.metadata_mut().insert("token", token.parse().unwrap());
        self.auth_client().user_change_password(change).await.unwrap();
    }

    /// Returns the number of `Authenticate` calls.
    fn login_count(&self) -> u64 {
        let mut metrics = TcpStream::connect(&self.address).unwrap();
        metrics.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
        let mut text = String::new();
        metrics.read_to_string(&mut text).unwrap();
        let started = "grpc_server_started_total{grpc_method=\"Authenticate\"";
        let line = text.lines().find(|line| line.starts_with(started)).unwrap();
        line.rsplit_once(' ').unwrap().1.parse().unwrap()
    }

    /// Retries until etcd responds. Returns `None` if the process has exited.
    async fn connect(&mut self, options: EtcdStoreOptions) -> Option<EtcdStore> {
        while let Ok(None) = self.process.try_wait() {
            if let Ok(store) = EtcdStore::connect(options.clone()).await {
                return Some(store);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        None
    }
}

/// Returns `$SYNOD_ETCD`, or `etcd` from `PATH`. If there is neither, prints that the test is
/// skipped.
fn find_etcd() -> Option<PathBuf> {
    if let Some(program) = env::var_os("SYNOD_ETCD") {
        return Some(program.into());
    }
    let path = env::var_os("PATH").unwrap_or_default();
    let mut programs = env::split_paths(&path).map(|directory| directory.join("etcd"));
    let program = programs.find(|etcd| etcd.is_file());
    if program.is_none() {
        // The test harness would capture the output of `eprintln!`.
        let skipped = "\nSKIPPED: no etcd to test against; name one in SYNOD_ETCD\n\n";
        io::stderr().write_all(skipped.as_bytes()).unwrap();
    }
    program
}

#[tokio::test(flavor = "multi_thread")]
async fn passes_conformance_suite() {
    let Some(program) = find_etcd() else { return };
    let running = Arc::new(Mutex::new(None));
    conformance::run(|| {
        let (running, program) = (Arc::clone(&running), program.clone());
        async move {
            let (etcd, store) = EtcdTestProcess::start(&program).await;
            // This stops the previous case's etcd.
            *running.lock().unwrap() = Some(etcd);
            let store: Arc<dyn Store> = Arc::new(store);
            store
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retries_with_new_token() {
    let Some(program) = find_etcd() else { return };
    let (etcd, _) = EtcdTestProcess::start(&program).await;
    let root = etcd.add_root().await;
    let options = EtcdStoreOptions::new([etcd.address.clone()]);
    let user = Some(root.clone());
    let store = EtcdStore::connect(EtcdStoreOptions { user, ..options.clone() }).await.unwrap();
    put(&store, "nobody asks yet").await.unwrap();
    etcd.auth_client().auth_enable(AuthEnableRequest {}).await.unwrap();
    put(&store, "key").await.unwrap();
    EtcdStore::connect(options).await.unwrap_err();
    etcd.invalidate_tokens(root).await;
    put(&store, "key").await.unwrap();
}

/// Runs on one thread, so that all watches are sent before the first is rejected.
#[tokio::test]
async fn concurrent_rejected_watches_log_in_once() {
    let Some(program) = find_etcd() else { return };
    let (etcd, _) = EtcdTestProcess::start(&program).await;
    let root = etcd.add_root().await;
    etcd.auth_client().auth_enable(AuthEnableRequest {}).await.unwrap();
    let options = EtcdStoreOptions::new([etcd.address.clone()]);
    let store =
        EtcdStore::connect(EtcdStoreOptions { user: Some(root.clone()), ..options }).await.unwrap();
    etcd.invalidate_tokens(root).await;
    let before = etcd.login_count();
    let from = Some(Revision::new(1));
    let all = WatchRequest { keyspace: SYNOD, range: KeyRange::all(), from };
    let watches = join_all((0..WATCHES).map(|_| store.watch(all.clone()))).await;
    assert!(watches.iter().all(Result::is_ok));
    assert_eq!(etcd.login_count(), before + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn skips_unresponsive_member() {
    let Some(program) = find_etcd() else { return };
    let (etcd, _) = EtcdTestProcess::start(&program).await;
    // This listener never accepts its connections.
    let silent = TcpListener::bind(("127.0.0.1", 0)).unwrap();
    let members = [silent.local_addr().unwrap().to_string(), etcd.address.clone()];
    let store = EtcdStore::connect(EtcdStoreOptions::new(members)).await.unwrap();
    put(&store, "key").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn fails_over_from_member_without_quorum() {
    let Some(program) = find_etcd() else { return };
    // Two separate clusters stand in for two members, so that one can fail alone. Their revisions
    // match, so the watch can resume on the second.
    let (first, _) = EtcdTestProcess::start(&program).await;
    let (second, direct) = EtcdTestProcess::start(&program).await;
    let both = EtcdStoreOptions::new([first.address.clone(), second.address.clone()]);
    let store = EtcdStore::connect(both).await.unwrap();
    let all = WatchRequest { keyspace: SYNOD, range: KeyRange::all(), from: None };
    let mut watch = store.watch(all).await.unwrap();
    first.lose_quorum().await;
    let moved = async {
        while put(&store, "key").await.is_err() {}
        watch.next().await.unwrap()
    };
    let batch = tokio::time::timeout(TIMEOUT, moved).await.expect("the store fails over");
    assert_eq!(&batch.events[0].kv.key[..], b"key");
    let key = RangeRequest::new(SYNOD, KeyRange::key("key"));
    assert_eq!(direct.range(key, Consistency::Linearizable).await.unwrap().count, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn lease_exists_until_etcd_revokes_it() {
    let Some(program) = find_etcd() else { return };
    let (_etcd, store) = EtcdTestProcess::start(&program).await;
    let lease = store.lease_grant(None, Duration::from_secs(2)).await.unwrap().id;
    let mut remaining = Vec::new();
    let end = loop {
        match store.lease_status(lease).await {
            Ok(status) => remaining.push(status.remaining),
            Err(error) => break error,
        }
    };
    assert!(matches!(end, Error::Rejected(KeyspaceError::LeaseNotFound(_))), "{end}");
    assert!(remaining.contains(&Duration::ZERO), "the lease exists during its last second");
}

#[tokio::test(flavor = "multi_thread")]
async fn maps_size_and_compaction_errors() {
    let Some(program) = find_etcd() else { return };
    let (_etcd, store) = EtcdTestProcess::start(&program).await;
    let long = Put::new(SYNOD, "key", vec![b'x'; 3_000_000]);
    let rejected = store.txn(Txn::new(vec![Op::Put(long)])).await.unwrap_err();
    let Error::TooLarge { len: 3_000_000.., max: 1_572_864 } = rejected else {
        panic!("{rejected}")
    };

    let newest = put(&store, "key").await.unwrap().changed[0].1;
    store.compact(SYNOD, newest).await.unwrap();
    let again = store.compact(SYNOD, newest).await.unwrap_err();
    let Error::Rejected(KeyspaceError::Compacted { compacted, .. }) = again else {
        panic!("{again}")
    };
    assert_eq!(compacted, newest);
}

async fn put(store: &EtcdStore, key: &str) -> Result<TxnResponse, Error> {
    store.txn(Txn::new(vec![Op::Put(Put::new(SYNOD, key, "value"))])).await
}
