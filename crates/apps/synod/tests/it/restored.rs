//! Tests backups, restores of clusters with certificates, and sharing the cluster's CA.

use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::process::Command;

use synod_etcd_proto::etcdserverpb::auth_client::AuthClient;
use synod_etcd_proto::etcdserverpb::{AuthUserAddRequest, AuthUserListRequest};
use synod_sys::lock::LockFile;
use tonic::transport::{Channel, Endpoint};

use crate::force_new_cluster::{
    count_keys, join_with_token, member_names, path_str, put_keys, with_one_survivor,
};
use crate::home::{CliOutput, TestHome};
use crate::process_cluster::ProcessCluster;

fn with_certificates() -> ProcessCluster {
    let mut cluster = ProcessCluster::empty();
    cluster.start("n1", &["--init"]);
    cluster.wait_until_ready("n1");
    cluster
}

fn restore(cluster: &ProcessCluster, name: &str, members: &str, extra: &[&str]) -> CliOutput {
    let (dir, file) = (cluster.data_dir(name), cluster.path("backup"));
    let args =
        ["--data-dir", path_str(&dir), "snapshot", "restore", path_str(&file), "--name", name];
    cluster.synod(name, &[&args[..], &["--initial-cluster", members], extra].concat())
}

/// Restores the backup as the single-member cluster n9, and counts its keys.
async fn keys_in_backup(cluster: &mut ProcessCluster) -> usize {
    restore(cluster, "n9", &format!("n9={}", cluster.peer_url("n9")), &[]).expect_code(0);
    cluster.start("n9", &[]);
    cluster.wait_until_ready("n9");
    count_keys(cluster, "n9").await
}

fn auth_client(cluster: &ProcessCluster, name: &str) -> AuthClient<Channel> {
    AuthClient::new(Endpoint::from_shared(cluster.client_url(name)).expect("a URL").connect_lazy())
}

#[tokio::test(flavor = "multi_thread")]
async fn restores_tls_cluster_at_new_addresses() {
    let (old, mut new, home) = (with_certificates(), ProcessCluster::empty(), TestHome::new());
    put_keys(&old, "n1", 0..5).await;
    let (name, password) = ("reader".to_owned(), "secret".to_owned());
    let user = AuthUserAddRequest { name, password, ..Default::default() };
    auth_client(&old, "n1").user_add(user).await.expect("added");
    let manifest =
        "app = \"guest\"\n[service.api]\nrun = \"$TEST_SERVICE\"\nports = { http = \"auto\" }\n";
    let manifest = home.manifest("guest.toml", manifest);
    home.run(["up", path_str(&manifest), "--detach", "--store", &old.store_url()]).expect_code(0);
    old.synod("n1", &["snapshot", "save", path_str(&new.path("backup"))]).expect_code(0);
    let authority = new.path("authority.pem");
    fs::copy(old.data_dir("n1").join("authority.pem"), &authority).expect("copy CA");
    drop((home, old));

    // Only a member with certificates may listen beyond loopback, as n2 does.
    let port = synod_testkit::reserved_address_on(Ipv4Addr::UNSPECIFIED);
    let public_url = format!("http://{}:{}", new.address("n2"), port.port());
    let members = format!("n1={},n2={public_url}", new.peer_url("n1"));
    for name in ["n1", "n2"] {
        restore(&new, name, &members, &["--authority", path_str(&authority)]).expect_code(0);
    }
    new.start("n1", &[]);
    new.start("n2", &["--listen-peer", &port.to_string(), "--advertise-peer", &public_url]);
    ["n1", "n2"].iter().for_each(|name| new.wait_until_ready(name));
    assert_eq!(member_names(&new, "n1"), ["n1", "n2"]);
    assert_eq!(count_keys(&new, "n2").await, 5);
    let listed = auth_client(&new, "n2").user_list(AuthUserListRequest {}).await.expect("listed");
    assert_eq!(listed.into_inner().users, ["reader"]);
    let home = TestHome::new();
    let other = home.manifest(
        "other.toml",
        "app = \"other\"\n[service.api]\nrun = \"$TEST_SERVICE\"\nports = { http = \"auto\" }\n",
    );
    home.run(["up", path_str(&other), "--detach", "--store", &new.store_url()]).expect_code(0);
    assert!(home.run(["ps", "guest"]).stdout().contains("api"), "the app is in the store");
    new.fail_to_start("n3", &["--join", &new.peer_url("n1")]).expect_stderr("token is needed");
    join_with_token(&mut new, "n3", "n1");
}

#[test]
fn restore_validates_ca_and_keeps_existing_files() {
    let cluster = with_certificates();
    cluster.synod("n1", &["snapshot", "save", path_str(&cluster.path("backup"))]).expect_code(0);
    let members = cluster.initial_cluster(2);
    let [authority, member_pem] =
        ["authority.pem", "member.pem"].map(|n| cluster.data_dir("n1").join(n));
    let [pem, before] =
        [&authority, &member_pem].map(|file| fs::read_to_string(file).expect("a file"));
    let key = "-----BEGIN PRIVATE KEY";
    let mixed =
        [&pem[..pem.find(key).expect("a key")], &before[before.find(key).expect("a key")..]];
    fs::write(cluster.path("mixed"), mixed.concat()).expect("written");
    for wrong in [&member_pem, &cluster.path("missing"), &cluster.path("mixed")] {
        let refused = restore(&cluster, "n2", &members, &["--authority", path_str(wrong)]);
        refused.expect_code(2);
        refused.expect_stderr("name a copy of the authority.pem");
        assert!(!cluster.data_dir("n2").exists());
    }
    restore(&cluster, "n1", &members, &["--authority", path_str(&authority)]).expect_code(4);
    assert_eq!(fs::read_to_string(&member_pem).expect("a file"), before);
    fs::create_dir(cluster.data_dir("n2")).expect("a directory");
    fs::write(cluster.data_dir("n2").join("authority.pem"), pem).expect("written");
    let refused = restore(&cluster, "n2", &members, &[]);
    refused.expect_code(4);
    refused.expect_stderr("Add --authority FILE");
}

#[test]
fn shared_ca_works_without_restart() {
    let mut cluster = with_certificates();
    join_with_token(&mut cluster, "n2", "n1");
    join_with_token(&mut cluster, "n3", "n1");
    cluster.synod("n2", &["member", "invite"]).expect_stderr("share-authority");
    cluster.synod("n3", &["member", "share-authority", "n2"]).expect_stderr("has no authority.pem");
    cluster.synod("n1", &["member", "share-authority", "n7"]).expect_code(3);
    cluster.synod("n1", &["member", "share-authority", "n2"]).expect_code(0);
    let authority = |name| fs::read_to_string(cluster.data_dir(name).join("authority.pem")).ok();
    assert_eq!((authority("n2"), authority("n3")), (authority("n1"), None));
    let pem = authority("n1").expect("n1 has the CA");
    let key = pem.lines().skip_while(|line| !line.contains("PRIVATE")).nth(2).expect("a key");
    let backup = cluster.synod("n2", &["snapshot", "save", "-"]);
    assert!(!String::from_utf8_lossy(&backup.0.stdout).contains(key));

    cluster.kill("n1");
    let gone = cluster.synod("n2", &["member", "share-authority", "n1"]);
    assert!(!gone.0.status.success(), "n1 can't have confirmed anything");
    cluster.eventually("n2", "n1 is removed", || {
        cluster.synod("n2", &["member", "remove", "n1"]).0.status.success().then_some(())
    });
    join_with_token(&mut cluster, "n4", "n2");
}

#[test]
fn ca_is_never_sent_without_tls() {
    let mut cluster = ProcessCluster::new(2);
    let tls_cluster = with_certificates();
    let authority = |cluster: &ProcessCluster, name| cluster.data_dir(name).join("authority.pem");
    cluster.stop("n1");
    fs::copy(authority(&tls_cluster, "n1"), authority(&cluster, "n1")).expect("copy CA");
    cluster.start("n1", &[]);
    cluster.wait_until_ready("n1");
    cluster.synod("n1", &["member", "share-authority", "n2"]).expect_stderr("not made with --init");
    assert!(!cluster.logs("n2").contains("authority"), "{}", cluster.logs("n2"));
}

#[test]
fn failed_first_start_can_reuse_token() {
    let mut cluster = with_certificates();
    let (peer, token) =
        (cluster.peer_url("n1"), cluster.synod("n1", &["member", "invite"]).stdout());
    let join = ["--join", &peer, "--token", token.trim()];
    let taken =
        TcpListener::bind(format!("{}:2380", cluster.address("n2"))).expect("bind peer port");
    cluster.fail_to_start("n2", &join).expect_stderr("can't listen for peers");
    assert_eq!(member_names(&cluster, "n1"), ["n1"], "no learner stays");
    drop(taken);

    // This start fails after the member has joined.
    let store = cluster.data_dir("n2").join("store");
    fs::create_dir_all(&store).expect("a directory");
    let store_lock = LockFile::acquire(&store.join("lock")).expect("acquire lock");
    cluster.fail_to_start("n2", &join).expect_stderr("SYN-0003");
    assert_eq!(member_names(&cluster, "n1"), ["", "n1"]);
    drop(store_lock);
    cluster.start("n2", &join);
    cluster.wait_until_ready("n2");
    assert_eq!(member_names(&cluster, "n1"), ["n1", "n2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn saves_backup_to_stdout() {
    let mut cluster = ProcessCluster::new(1);
    put_keys(&cluster, "n1", 0..5).await;
    let mut save = Command::new(env!("CARGO_BIN_EXE_synod"));
    save.args(["snapshot", "save", "-", "--endpoint", &cluster.client_url("n1")]);
    let saved = CliOutput(save.current_dir(cluster.path("")).output().expect("run synod"));
    saved.expect_code(0);
    assert!(!cluster.path("-").exists() && !saved.stderr().contains("WARNING"));
    fs::write(cluster.path("backup"), &saved.0.stdout).expect("written");
    assert_eq!(keys_in_backup(&mut cluster).await, 5);

    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    CliOutput(save.stdout(writer).output().expect("run synod")).expect_code(1);
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_after_restart_without_quorum_includes_log() {
    let mut cluster = with_one_survivor().await;
    cluster.start("n1", &[]);
    cluster.eventually("n1", "the member responds", || cluster.status("n1"));
    let file = cluster.path("backup");
    let mut save = Command::new(env!("CARGO_BIN_EXE_synod"));
    save.arg("--data-dir").arg(cluster.data_dir("n1")).args(["snapshot", "save", path_str(&file)]);
    let saved = CliOutput(save.output().expect("run synod"));
    saved.expect_code(0);
    assert_eq!(keys_in_backup(&mut cluster).await, 40);
    saved.expect_stderr("WARNING: no quorum responded");

    let remote = cluster.synod("n1", &["snapshot", "save", path_str(&file)]);
    remote.expect_code(5);
    remote.expect_stderr("`synod --data-dir DIR snapshot save FILE`");
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_without_quorum_warns() {
    let mut cluster = ProcessCluster::new(2);
    put_keys(&cluster, "n1", 0..5).await;
    cluster.kill("n2");
    let saved =
        cluster.synod("n1", &["--quiet", "snapshot", "save", path_str(&cluster.path("backup"))]);
    saved.expect_code(0);
    saved.expect_stderr("WARNING: no quorum responded");
    assert_eq!(keys_in_backup(&mut cluster).await, 5);
}
