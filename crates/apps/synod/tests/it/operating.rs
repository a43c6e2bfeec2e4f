//! What an operator does to running members: limits, certificates, the doctor, new addresses.

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use rcgen::{CertificateParams, KeyPair};
use serde_json::Value;
use synod_base::ClusterId;
use synod_crypto::ClusterCa;
use synod_etcd_proto::etcdserverpb::RangeRequest;
use synod_etcd_proto::etcdserverpb::kv_client::KvClient;
use tonic::transport::Endpoint;

use crate::as_etcd::issue;
use crate::fleet::{Etcd, Fleet};
use crate::home::{PATIENCE, Ran, ask_at};

const THREE: [&str; 3] = ["n1", "n2", "n3"];

fn text(path: &Path) -> String {
    path.to_str().expect("temporary paths are text").to_owned()
}

/// Runs a command on a member's machine, as the owner of its directory.
fn at_home(fleet: &Fleet, name: &str, args: &[&str]) -> Ran {
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_synod"));
    command.arg("--data-dir").arg(fleet.data_dir(name)).args(args).env_remove("SYNOD_ENDPOINT");
    Ran(command.output().expect("the binary runs"))
}

/// Waits until the doctor on a member finds `state` in a check, with `part` in the detail. Returns all findings.
pub(crate) fn wait_for_finding(
    fleet: &Fleet,
    name: &str,
    [check, state, part]: [&str; 3],
) -> Vec<Value> {
    fleet.eventually(name, &format!("{check} is {state}: {part}"), || {
        let ran = at_home(fleet, name, &["doctor", "--output", "json"]);
        let findings: Vec<Value> = serde_json::from_slice(&ran.0.stdout).ok()?;
        let is_it = |found: &Value| {
            let has_part = found["detail"].as_str().is_some_and(|detail| detail.contains(part));
            found["check"] == check && found["state"] == state && has_part
        };
        findings.iter().any(is_it).then_some(findings)
    })
}

fn wait_until_silent(fleet: &Fleet) {
    fleet.eventually("n1", "the doctor finds nothing", || {
        let findings = wait_for_finding(fleet, "n1", ["quorum", "good", "3 of 3 voters answer"]);
        findings.iter().all(|found| found["state"] == "good").then_some(())
    });
}

fn wait_until_serving(fleet: &Fleet, name: &str) {
    fleet.wait_until_told(name, "ready to serve client requests");
}

/// Sends SIGHUP, and waits for one more line with `part`.
fn reload(fleet: &Fleet, name: &str, part: &str) {
    let count = || fleet.told(name).matches(part).count();
    let before = count();
    crate::home::kill(fleet.pid(name), "HUP");
    fleet.eventually(name, part, || (count() > before).then_some(()));
}

/// A file with a new authority's certificate, and one of it for all of the fleet's first three hosts, with its key.
pub(crate) fn pem(fleet: &Fleet, file: &str) -> String {
    let authority = ClusterCa::create(ClusterId::new(1)).expect("an authority");
    issue(&authority, 1, &THREE.map(|name| fleet.address(name)), &fleet.path(file));
    text(&fleet.path(file))
}

/// Writes a self-signed certificate that ends at this time, with its key.
fn write_ending(file: &Path, ends: SystemTime) {
    let key = KeyPair::generate().expect("a key");
    let mut params = CertificateParams::default();
    params.not_after = ends.into();
    let certificate = params.self_signed(&key).expect("it is signed");
    fs::write(file, certificate.pem() + &key.serialize_pem()).expect("it is written");
}

/// n1 with the authority, and n2.
fn two_with_certificates() -> Fleet {
    let mut fleet = Fleet::empty();
    fleet.start("n1", &["--init"]);
    fleet.wait_until_ready("n1");
    let token = fleet.synod("n1", &["member", "invite"]).stdout();
    fleet.start("n2", &["--join", &fleet.peer_url("n1"), "--token", token.trim()]);
    fleet.wait_until_ready("n2");
    fleet
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_takes_a_quota_a_retention_and_a_port_for_metrics() {
    let mut fleet = Fleet::empty();
    let metrics = format!("{}:2381", fleet.address("n1"));
    fleet.start("n1", &["--quota", "3MiB", "--retention", "5", "--listen-metrics", &metrics]);
    fleet.wait_until_told("n1", "quota and history are set");
    let get = |path| ask_at("GET", &metrics, &metrics, path).expect("it answers");
    assert!(get("/metrics").1.contains("etcd_server_quota_backend_bytes 3145728\n"));
    assert_eq!(get("/v1/snapshot").0, 404, "the port serves no data");

    let mut client = Etcd::new(&[fleet.client_url("n1")]);
    let url = Endpoint::from_shared(fleet.client_url("n1")).expect("a URL");
    let mut reader = KvClient::new(url.connect_lazy());
    let old = RangeRequest { key: b"key".to_vec().into(), revision: 2, ..RangeRequest::default() };
    let compacted = async {
        // By default ten thousand revisions are kept.
        for _ in 0..2000 {
            client.put("key", "value").await;
            if let Err(status) = reader.range(old.clone()).await {
                return status.message().to_owned();
            }
        }
        String::new()
    };
    let refusal = tokio::time::timeout(PATIENCE, compacted).await.expect("in time");
    assert!(refusal.contains("compacted"), "{refusal}");
}

#[test]
fn sighup_ends_no_member() {
    let mut fleet = Fleet::new(1);
    reload(&fleet, "n1", "nothing to reload");
    fleet.stop("n1");
}

#[test]
fn sighup_reloads_the_ca_of_clients_unless_its_file_is_bad() {
    let mut fleet = Fleet::empty();
    let [old, new, ca] = ["old", "new", "ca"].map(|file| pem(&fleet, file));
    fs::copy(&old, &ca).expect("it is copied");
    fleet.start("n1", &["--client-cert", &old, "--client-key", &old, "--client-ca", &ca]);
    wait_until_serving(&fleet, "n1");
    let url = format!("https://{}:2379", fleet.address("n1"));
    let is_admitted = |own: &str| {
        let list = ["member", "list", "--endpoint", &url, "--cacert", &old];
        fleet.synod("n1", &[&list[..], &["--cert", own, "--key", own]].concat()).0.status.success()
    };
    assert_eq!((is_admitted(&old), is_admitted(&new)), (true, false));

    fs::write(&ca, "half a certif").expect("it is written");
    reload(&fleet, "n1", "not reloaded; the old ones stay in force");
    assert_eq!((is_admitted(&old), is_admitted(&new)), (true, false));

    fs::copy(&new, &ca).expect("it is copied");
    reload(&fleet, "n1", "reloaded files=");
    assert_eq!((is_admitted(&old), is_admitted(&new)), (false, true));
}

/// Each member starts with a CA of its own, so only a reload can bring them together.
#[test]
fn members_with_the_operators_certificates_meet_once_sighup_gives_them_one_ca() {
    let mut fleet = Fleet::empty();
    let founders = fleet.founders(2);
    let [first, second] = ["n1", "n2"].map(|name| {
        let file = pem(&fleet, &format!("{name}.pem"));
        let own = ["--peer-cert", &file, "--peer-key", &file, "--peer-ca", &file];
        fleet.start(name, &[&own[..], &["--initial-cluster", &founders]].concat());
        file
    });
    fleet.wait_until_told("n2", "invalid peer certificate");
    fs::copy(first, second).expect("it is copied");
    reload(&fleet, "n2", "reloaded files=");
    fleet.wait_until_ready("n2");
    wait_for_finding(&fleet, "n1", ["quorum", "good", "2 of 2"]);
}

#[test]
fn the_doctor_wants_a_second_authority_and_sighup_takes_it_up() {
    let fleet = two_with_certificates();
    wait_for_finding(&fleet, "n2", ["authority", "warning", "member share-authority n2` on n1"]);
    let file = |name| fleet.data_dir(name).join("authority.pem");

    ClusterCa::create(ClusterId::new(1)).expect("a CA").save(&file("n2")).expect("it is written");
    reload(&fleet, "n2", "not the authority of this cluster");
    assert!(!fleet.synod("n2", &["member", "invite"]).0.status.success());

    fs::copy(file("n1"), file("n2")).expect("it is copied");
    crate::home::kill(fleet.pid("n2"), "HUP");
    wait_for_finding(&fleet, "n1", ["authority", "good", "have it"]);
    fleet.synod("n2", &["member", "invite"]).expect_code(0);
}

#[test]
fn members_that_speak_tls_are_listed_with_https_and_keep_their_addresses_to_themselves() {
    let fleet = two_with_certificates();
    let listed = fleet.synod("n1", &["member", "list"]).stdout();
    for name in ["n1", "n2"] {
        assert!(listed.contains(&format!("https://{}:2380", fleet.address(name))), "{listed}");
    }
    let taken = fleet.synod("n1", &["member", "update", "n2", &fleet.peer_url("n1")]);
    taken.expect_code(4);
}

/// As on three machines with `--listen-peer` alone: the client URLs of the others lead to the member that is asked.
#[test]
fn the_doctor_is_silent_where_it_cannot_reach_the_clients_port_of_other_members() {
    let mut fleet = Fleet::empty();
    let (founders, url) = (fleet.founders(3), fleet.client_url("n1"));
    for name in THREE {
        fleet.start(name, &["--initial-cluster", &founders, "--advertise-client", &url]);
    }
    wait_until_silent(&fleet);
    fleet.kill("n3");
    wait_for_finding(&fleet, "n1", ["quorum", "warning", "`synod member remove n3`"]);
}

#[test]
fn the_doctor_is_silent_where_clients_need_certificates() {
    let mut fleet = Fleet::empty();
    let (founders, file) = (fleet.founders(3), pem(&fleet, "pem"));
    let tls = ["--client-cert", &file, "--client-key", &file, "--client-ca", &file];
    for name in THREE {
        fleet.start(name, &[&tls[..], &["--initial-cluster", &founders]].concat());
    }
    wait_until_silent(&fleet);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_is_silent_where_authentication_is_on() {
    let guarded = crate::guarded::Guarded { fleet: Fleet::new(3), file: String::new() };
    guarded.ask_for_password().await;
    wait_until_silent(&guarded.fleet);
}

#[test]
fn the_doctor_warns_of_a_certificate_on_another_member_until_it_is_renewed() {
    const DAY: Duration = Duration::from_secs(86_400);
    let mut fleet = Fleet::empty();
    let (founders, path) = (fleet.founders(2), fleet.path("pem"));
    let file = text(&path);
    write_ending(&path, SystemTime::now() + DAY * 11 / 2);
    fleet.start("n1", &["--initial-cluster", &founders]);
    fleet.start(
        "n2",
        &["--initial-cluster", &founders, "--client-cert", &file, "--client-key", &file],
    );
    let found = |state, part| wait_for_finding(&fleet, "n1", ["certificates", state, part]);
    found("warning", "the client certificate of n2 ends in 5 days");
    write_ending(&path, SystemTime::now() - DAY * 3);
    found("bad", "ended 3 days ago");
    write_ending(&path, SystemTime::now() + DAY * 201 / 2);
    found("good", "100 days");
}

#[test]
fn a_member_in_a_network_that_advertises_loopback_to_clients_says_so() {
    let mut fleet = Fleet::empty();
    // A lone member dials nobody.
    fleet.start("n1", &["--advertise-peer", "http://n1.invalid:2380"]);
    fleet.start("n2", &[]);
    ["n1", "n2"].iter().for_each(|name| wait_until_serving(&fleet, name));
    let warns = |name| fleet.told(name).contains("clients on other machines cannot reach");
    assert_eq!((warns("n1"), warns("n2")), (true, false));
}

#[test]
fn a_member_at_a_new_address_names_the_command_that_tells_the_others() {
    let mut fleet = Fleet::new(3);
    fleet.stop("n3");
    let (old, new) = (fleet.peer_url("n3"), fleet.peer_url("n13"));
    fleet.start("n3", &["--listen-peer", &new]);
    fleet.wait_until_told("n3", &format!("look for this one at {old}"));
    fleet.wait_until_told("n3", &format!("`synod member update n3 {new}`"));
    wait_for_finding(&fleet, "n3", ["addresses", "warning", &format!("cannot reach it at {old}")]);
    fleet.synod("n1", &["member", "update", "n3", &new]).expect_code(0);
    fleet.wait_until_ready("n3");
    wait_until_silent(&fleet);
}

/// n3 comes late. Until then the store names its old address, which must not replace the new one.
#[tokio::test(flavor = "multi_thread")]
async fn members_that_all_moved_find_each_other_after_a_readdress() {
    let mut fleet = Fleet::new(3);
    Etcd::new(&[fleet.client_url("n1")]).put("key", "value").await;
    fleet.eventually("all", "they have noted each other's names", || {
        let noted = |name| fs::read_to_string(fleet.data_dir(name).join("store/peers.json"));
        let has_all = |name| noted(name).is_ok_and(|noted| noted.matches("\"name\"").count() == 3);
        THREE.into_iter().all(has_all).then_some(())
    });
    let urls = ["n11", "n12", "n13"].map(|name| fleet.peer_url(name));
    // A member may also be named by where it was.
    let words = ["n1".to_owned(), "n2".to_owned(), fleet.peer_url("n3")];
    let moves = [0, 1, 2].map(|at| format!("{}={}", words[at], urls[at]));
    let readdress = ["member", "readdress", &moves[0], &moves[1], &moves[2]];
    let running = at_home(&fleet, "n1", &readdress);
    running.expect_code(4);
    running.expect_stderr("Stop the member first");
    THREE.iter().for_each(|name| fleet.kill(name));

    for (name, wrong, code, part) in [
        ("n1", format!("n9={}", urls[0]), 3, "knows no member n9"),
        ("n1", format!("n1={}", fleet.peer_url("n2")), 4, "two members"),
        ("n1", "n1".to_owned(), 2, "NAME=URL"),
        ("n9", moves[0].clone(), 3, "--data-dir"),
    ] {
        let refused = at_home(&fleet, name, &["member", "readdress", &wrong]);
        refused.expect_code(code);
        refused.expect_stderr(part);
    }
    THREE.iter().for_each(|name| at_home(&fleet, name, &readdress).expect_code(0));
    fleet.start("n1", &["--listen-peer", &urls[0]]);
    fleet.start("n2", &["--listen-peer", &urls[1]]);
    fleet.eventually("n1", "two have told where they are", || {
        let listed = fleet.synod("n1", &["member", "list"]).stdout();
        (listed.contains(&urls[0]) && listed.contains(&urls[1])).then_some(())
    });
    fleet.start("n3", &["--listen-peer", &urls[2]]);
    fleet.wait_until_ready("n3");
    wait_until_silent(&fleet);
    assert_eq!(Etcd::new(&[fleet.client_url("n3")]).values("key").await["key"], "value");
}

#[test]
fn init_says_that_it_makes_no_certificates_for_a_restored_directory() {
    let mut fleet = Fleet::new(1);
    let backup = text(&fleet.path("backup"));
    fleet.synod("n1", &["snapshot", "save", &backup]).expect_code(0);
    let members = format!("n2={}", fleet.peer_url("n2"));
    let restore = ["snapshot", "restore", &backup, "--name", "n2", "--initial-cluster", &members];
    at_home(&fleet, "n2", &restore).expect_code(0);
    fleet.start("n2", &["--init"]);
    wait_until_serving(&fleet, "n2");
    assert!(fleet.told("n2").contains("--init has no effect"), "{}", fleet.told("n2"));
}
