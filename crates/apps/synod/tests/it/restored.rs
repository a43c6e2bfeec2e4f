//! Clusters that come back as they were, and the authority that lets them grow again.

use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::process::Command;

use synod_etcd_proto::etcdserverpb::auth_client::AuthClient;
use synod_etcd_proto::etcdserverpb::{AuthUserAddRequest, AuthUserListRequest};
use synod_sys::lock::LockFile;
use tonic::transport::{Channel, Endpoint};

use crate::fleet::Fleet;
use crate::forced::{count_keys, join_with_token, member_names, put_keys, text, with_one_survivor};
use crate::home::{Home, Ran};

fn with_certificates() -> Fleet {
    let mut fleet = Fleet::empty();
    fleet.start("n1", &["--init"]);
    fleet.wait_until_ready("n1");
    fleet
}

fn restore(fleet: &Fleet, name: &str, members: &str, more: &[&str]) -> Ran {
    let (dir, file) = (fleet.data_dir(name), fleet.path("backup"));
    let args = ["--data-dir", text(&dir), "snapshot", "restore", text(&file), "--name", name];
    fleet.synod(name, &[&args[..], &["--initial-cluster", members], more].concat())
}

/// Restores the fleet's backup as a cluster of n9 alone, and counts its keys.
async fn keys_in_backup(fleet: &mut Fleet) -> usize {
    restore(fleet, "n9", &format!("n9={}", fleet.peer_url("n9")), &[]).expect_code(0);
    fleet.start("n9", &[]);
    fleet.wait_until_ready("n9");
    count_keys(fleet, "n9").await
}

fn users(fleet: &Fleet, name: &str) -> AuthClient<Channel> {
    AuthClient::new(Endpoint::from_shared(fleet.client_url(name)).expect("a URL").connect_lazy())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_with_certificates_is_restored_at_new_addresses() {
    let (old, mut new, home) = (with_certificates(), Fleet::empty(), Home::new());
    put_keys(&old, "n1", 0..5).await;
    let (name, password) = ("reader".to_owned(), "secret".to_owned());
    let user = AuthUserAddRequest { name, password, ..Default::default() };
    users(&old, "n1").user_add(user).await.expect("added");
    let manifest =
        "app = \"guest\"\n[service.api]\nrun = \"$OBEDIENT\"\nports = { http = \"auto\" }\n";
    let manifest = home.manifest("guest.toml", manifest);
    home.run(["up", text(&manifest), "--detach", "--store", &old.store_url()]).expect_code(0);
    old.synod("n1", &["snapshot", "save", text(&new.path("backup"))]).expect_code(0);
    let authority = new.path("authority.pem");
    fs::copy(old.data_dir("n1").join("authority.pem"), &authority).expect("it is copied");
    drop((home, old));

    // Only a member with certificates may listen beyond loopback, as n2 does.
    let port = synod_testkit::reserved_address_on(Ipv4Addr::UNSPECIFIED);
    let wide = format!("http://{}:{}", new.address("n2"), port.port());
    let members = format!("n1={},n2={wide}", new.peer_url("n1"));
    for name in ["n1", "n2"] {
        restore(&new, name, &members, &["--authority", text(&authority)]).expect_code(0);
    }
    new.start("n1", &[]);
    new.start("n2", &["--listen-peer", &port.to_string(), "--advertise-peer", &wide]);
    ["n1", "n2"].iter().for_each(|name| new.wait_until_ready(name));
    assert_eq!(member_names(&new, "n1"), ["n1", "n2"]);
    assert_eq!(count_keys(&new, "n2").await, 5);
    let listed = users(&new, "n2").user_list(AuthUserListRequest {}).await.expect("listed");
    assert_eq!(listed.into_inner().users, ["reader"]);
    let home = Home::new();
    let other = home.manifest(
        "other.toml",
        "app = \"other\"\n[service.api]\nrun = \"$OBEDIENT\"\nports = { http = \"auto\" }\n",
    );
    home.run(["up", text(&other), "--detach", "--store", &new.store_url()]).expect_code(0);
    assert!(home.run(["ps", "guest"]).stdout().contains("api"), "the app is in the store");
    new.fail_to_start("n3", &["--join", &new.peer_url("n1")]).expect_stderr("token is needed");
    join_with_token(&mut new, "n3", "n1");
}

#[test]
fn a_restore_takes_only_an_authority_and_spoils_no_member() {
    let fleet = with_certificates();
    fleet.synod("n1", &["snapshot", "save", text(&fleet.path("backup"))]).expect_code(0);
    let members = fleet.founders(2);
    let [authority, own] = ["authority.pem", "member.pem"].map(|n| fleet.data_dir("n1").join(n));
    let [pem, before] = [&authority, &own].map(|file| fs::read_to_string(file).expect("a file"));
    let key = "-----BEGIN PRIVATE KEY";
    let mixed =
        [&pem[..pem.find(key).expect("a key")], &before[before.find(key).expect("a key")..]];
    fs::write(fleet.path("mixed"), mixed.concat()).expect("written");
    for wrong in [&own, &fleet.path("missing"), &fleet.path("mixed")] {
        let refused = restore(&fleet, "n2", &members, &["--authority", text(wrong)]);
        refused.expect_code(2);
        refused.expect_stderr("name a copy of the authority.pem");
        assert!(!fleet.data_dir("n2").exists());
    }
    restore(&fleet, "n1", &members, &["--authority", text(&authority)]).expect_code(4);
    assert_eq!(fs::read_to_string(&own).expect("a file"), before);
    fs::create_dir(fleet.data_dir("n2")).expect("a directory");
    fs::write(fleet.data_dir("n2").join("authority.pem"), pem).expect("written");
    let refused = restore(&fleet, "n2", &members, &[]);
    refused.expect_code(4);
    refused.expect_stderr("Add --authority FILE");
}

#[test]
fn a_member_that_was_handed_the_authority_lets_in_without_a_restart() {
    let mut fleet = with_certificates();
    join_with_token(&mut fleet, "n2", "n1");
    join_with_token(&mut fleet, "n3", "n1");
    fleet.synod("n2", &["member", "invite"]).expect_stderr("share-authority");
    fleet.synod("n3", &["member", "share-authority", "n2"]).expect_stderr("has no authority.pem");
    fleet.synod("n1", &["member", "share-authority", "n7"]).expect_code(3);
    fleet.synod("n1", &["member", "share-authority", "n2"]).expect_code(0);
    let authority = |name| fs::read_to_string(fleet.data_dir(name).join("authority.pem")).ok();
    assert_eq!((authority("n2"), authority("n3")), (authority("n1"), None));
    let pem = authority("n1").expect("it is there");
    let key = pem.lines().skip_while(|line| !line.contains("PRIVATE")).nth(2).expect("a key");
    let backup = fleet.synod("n2", &["snapshot", "save", "-"]);
    assert!(!String::from_utf8_lossy(&backup.0.stdout).contains(key));

    fleet.kill("n1");
    let gone = fleet.synod("n2", &["member", "share-authority", "n1"]);
    assert!(!gone.0.status.success(), "n1 can't have confirmed anything");
    fleet.eventually("n2", "n1 is removed", || {
        fleet.synod("n2", &["member", "remove", "n1"]).0.status.success().then_some(())
    });
    join_with_token(&mut fleet, "n4", "n2");
}

#[test]
fn an_authority_is_not_sent_in_the_clear() {
    let mut fleet = Fleet::new(2);
    let stray = with_certificates();
    let authority = |fleet: &Fleet, name| fleet.data_dir(name).join("authority.pem");
    fleet.stop("n1");
    fs::copy(authority(&stray, "n1"), authority(&fleet, "n1")).expect("it is copied");
    fleet.start("n1", &[]);
    fleet.wait_until_ready("n1");
    fleet.synod("n1", &["member", "share-authority", "n2"]).expect_stderr("not made with --init");
    assert!(!fleet.told("n2").contains("authority"), "{}", fleet.told("n2"));
}

#[test]
fn a_first_start_that_fails_can_be_repeated_with_its_token() {
    let mut fleet = with_certificates();
    let (peer, token) = (fleet.peer_url("n1"), fleet.synod("n1", &["member", "invite"]).stdout());
    let join = ["--join", &peer, "--token", token.trim()];
    let taken = TcpListener::bind(format!("{}:2380", fleet.address("n2"))).expect("it is free");
    fleet.fail_to_start("n2", &join).expect_stderr("can't listen for peers");
    assert_eq!(member_names(&fleet, "n1"), ["n1"], "no learner stays");
    drop(taken);

    // This start ends after it has joined.
    let store = fleet.data_dir("n2").join("store");
    fs::create_dir_all(&store).expect("a directory");
    let held = LockFile::acquire(&store.join("lock")).expect("nobody has it");
    fleet.fail_to_start("n2", &join).expect_stderr("SYN-0003");
    assert_eq!(member_names(&fleet, "n1"), ["", "n1"]);
    drop(held);
    fleet.start("n2", &join);
    fleet.wait_until_ready("n2");
    assert_eq!(member_names(&fleet, "n1"), ["n1", "n2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_goes_to_standard_output() {
    let mut fleet = Fleet::new(1);
    put_keys(&fleet, "n1", 0..5).await;
    let mut save = Command::new(env!("CARGO_BIN_EXE_synod"));
    save.args(["snapshot", "save", "-", "--endpoint", &fleet.client_url("n1")]);
    let saved = Ran(save.current_dir(fleet.path("")).output().expect("it runs"));
    saved.expect_code(0);
    assert!(!fleet.path("-").exists() && !saved.stderr().contains("WARNING"));
    fs::write(fleet.path("backup"), &saved.0.stdout).expect("written");
    assert_eq!(keys_in_backup(&mut fleet).await, 5);

    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    Ran(save.stdout(writer).output().expect("it runs")).expect_code(1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_restarts_without_a_quorum_saves_its_log_and_warns() {
    let mut fleet = with_one_survivor().await;
    fleet.start("n1", &[]);
    fleet.eventually("n1", "it answers", || fleet.status("n1"));
    let file = fleet.path("backup");
    let mut save = Command::new(env!("CARGO_BIN_EXE_synod"));
    save.arg("--data-dir").arg(fleet.data_dir("n1")).args(["snapshot", "save", text(&file)]);
    let saved = Ran(save.output().expect("it runs"));
    saved.expect_code(0);
    assert_eq!(keys_in_backup(&mut fleet).await, 40);
    saved.expect_stderr("WARNING: no quorum answered");

    let afar = fleet.synod("n1", &["snapshot", "save", text(&file)]);
    afar.expect_code(5);
    afar.expect_stderr("`synod --data-dir DIR snapshot save FILE`");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_has_lost_its_quorum_warns_of_its_backup() {
    let mut fleet = Fleet::new(2);
    put_keys(&fleet, "n1", 0..5).await;
    fleet.kill("n2");
    let saved = fleet.synod("n1", &["--quiet", "snapshot", "save", text(&fleet.path("backup"))]);
    saved.expect_code(0);
    saved.expect_stderr("WARNING: no quorum answered");
    assert_eq!(keys_in_backup(&mut fleet).await, 5);
}
