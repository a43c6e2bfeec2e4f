//! Tests cluster operations: limits, certificate reloads, `synod doctor` and address changes.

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

use crate::as_etcd::issue_certificate;
use crate::home::{CliOutput, WAIT_TIMEOUT, http_request_to};
use crate::process_cluster::{FailoverClient, ProcessCluster};

const MEMBERS: [&str; 3] = ["n1", "n2", "n3"];

fn path_string(path: &Path) -> String {
    path.to_str().expect("UTF-8 path").to_owned()
}

/// Runs a command against the member's data directory, without an endpoint.
fn run_on_member(cluster: &ProcessCluster, name: &str, args: &[&str]) -> CliOutput {
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_synod"));
    command.arg("--data-dir").arg(cluster.data_dir(name)).args(args).env_remove("SYNOD_ENDPOINT");
    CliOutput(command.output().expect("run synod"))
}

/// Waits until `synod doctor` reports `state` for `check`, with `needle` in the detail. Returns all
/// findings.
pub(crate) fn wait_for_finding(
    cluster: &ProcessCluster,
    name: &str,
    [check, state, needle]: [&str; 3],
) -> Vec<Value> {
    cluster.eventually(name, &format!("{check} is {state}: {needle}"), || {
        let output = run_on_member(cluster, name, &["doctor", "--output", "json"]);
        let findings: Vec<Value> = serde_json::from_slice(&output.0.stdout).ok()?;
        let is_match = |finding: &Value| {
            let has_detail =
                finding["detail"].as_str().is_some_and(|detail| detail.contains(needle));
            finding["check"] == check && finding["state"] == state && has_detail
        };
        findings.iter().any(is_match).then_some(findings)
    })
}

fn wait_until_healthy(cluster: &ProcessCluster) {
    cluster.eventually("n1", "the doctor finds nothing", || {
        let findings = wait_for_finding(cluster, "n1", ["quorum", "good", "3 of 3 voters respond"]);
        findings.iter().all(|found| found["state"] == "good").then_some(())
    });
}

fn wait_until_serving(cluster: &ProcessCluster, name: &str) {
    cluster.wait_for_log(name, "ready to serve client requests");
}

/// Sends SIGHUP, and waits for one more log line that contains `needle`.
fn reload(cluster: &ProcessCluster, name: &str, needle: &str) {
    let count = || cluster.logs(name).matches(needle).count();
    let before = count();
    crate::home::kill(cluster.pid(name), "HUP");
    cluster.eventually(name, needle, || (count() > before).then_some(()));
}

/// Creates a CA and a certificate for n1 to n3, and writes both to `file` with the key. Returns the
/// path.
pub(crate) fn write_pem(cluster: &ProcessCluster, file: &str) -> String {
    let authority = ClusterCa::create(ClusterId::new(1)).expect("an authority");
    issue_certificate(
        &authority,
        1,
        &MEMBERS.map(|name| cluster.address(name)),
        &cluster.path(file),
    );
    path_string(&cluster.path(file))
}

/// Writes a self-signed certificate that expires at `not_after`, with its key.
fn write_expiring_cert(file: &Path, not_after: SystemTime) {
    let key = KeyPair::generate().expect("a key");
    let mut params = CertificateParams::default();
    params.not_after = not_after.into();
    let certificate = params.self_signed(&key).expect("sign certificate");
    fs::write(file, certificate.pem() + &key.serialize_pem()).expect("write file");
}

/// Starts two members with peer TLS. Only n1 has the CA.
fn two_with_certificates() -> ProcessCluster {
    let mut cluster = ProcessCluster::empty();
    cluster.start("n1", &["--init"]);
    cluster.wait_until_ready("n1");
    let token = cluster.synod("n1", &["member", "invite"]).stdout();
    cluster.start("n2", &["--join", &cluster.peer_url("n1"), "--token", token.trim()]);
    cluster.wait_until_ready("n2");
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn applies_quota_retention_and_metrics_flags() {
    let mut cluster = ProcessCluster::empty();
    let metrics = format!("{}:2381", cluster.address("n1"));
    cluster.start("n1", &["--quota", "3MiB", "--retention", "5", "--listen-metrics", &metrics]);
    cluster.wait_for_log("n1", "quota and history are set");
    let get =
        |path| http_request_to("GET", &metrics, &metrics, path).expect("metrics port responds");
    assert!(get("/metrics").1.contains("etcd_server_quota_backend_bytes 3145728\n"));
    assert_eq!(get("/v1/snapshot").0, 404, "the port serves no data");

    let mut client = FailoverClient::new(&[cluster.client_url("n1")]);
    let url = Endpoint::from_shared(cluster.client_url("n1")).expect("a URL");
    let mut reader = KvClient::new(url.connect_lazy());
    let old = RangeRequest { key: b"key".to_vec().into(), revision: 2, ..RangeRequest::default() };
    let compacted = async {
        // The default retention is 10,000 revisions, so a compaction within 2000 writes proves that
        // `--retention` applies.
        for _ in 0..2000 {
            client.put("key", "value").await;
            if let Err(status) = reader.range(old.clone()).await {
                return status.message().to_owned();
            }
        }
        String::new()
    };
    let error = tokio::time::timeout(WAIT_TIMEOUT, compacted)
        .await
        .expect("timed out waiting for compaction");
    assert!(error.contains("compacted"), "{error}");
}

#[test]
fn sighup_does_not_stop_member() {
    let mut cluster = ProcessCluster::new(1);
    reload(&cluster, "n1", "nothing to reload");
    cluster.stop("n1");
}

#[test]
fn sighup_reloads_client_ca_only_if_valid() {
    let mut cluster = ProcessCluster::empty();
    let [old, new, ca] = ["old", "new", "ca"].map(|file| write_pem(&cluster, file));
    fs::copy(&old, &ca).expect("copy file");
    cluster.start("n1", &["--client-cert", &old, "--client-key", &old, "--client-ca", &ca]);
    wait_until_serving(&cluster, "n1");
    let url = format!("https://{}:2379", cluster.address("n1"));
    let is_admitted = |client_pem: &str| {
        let list = ["member", "list", "--endpoint", &url, "--cacert", &old];
        cluster
            .synod("n1", &[&list[..], &["--cert", client_pem, "--key", client_pem]].concat())
            .0
            .status
            .success()
    };
    assert_eq!((is_admitted(&old), is_admitted(&new)), (true, false));

    fs::write(&ca, "half a certif").expect("write file");
    reload(&cluster, "n1", "not reloaded; the old ones stay in force");
    assert_eq!((is_admitted(&old), is_admitted(&new)), (true, false));

    fs::copy(&new, &ca).expect("copy file");
    reload(&cluster, "n1", "reloaded files=");
    assert_eq!((is_admitted(&old), is_admitted(&new)), (false, true));
}

/// Each member starts with a different CA, so they can connect only after a reload.
#[test]
fn sighup_reloads_peer_certificates() {
    let mut cluster = ProcessCluster::empty();
    let initial_cluster = cluster.initial_cluster(2);
    let [first, second] = ["n1", "n2"].map(|name| {
        let file = write_pem(&cluster, &format!("{name}.pem"));
        let tls_args = ["--peer-cert", &file, "--peer-key", &file, "--peer-ca", &file];
        cluster.start(name, &[&tls_args[..], &["--initial-cluster", &initial_cluster]].concat());
        file
    });
    cluster.wait_for_log("n2", "invalid peer certificate");
    fs::copy(first, second).expect("copy file");
    reload(&cluster, "n2", "reloaded files=");
    cluster.wait_until_ready("n2");
    wait_for_finding(&cluster, "n1", ["quorum", "good", "2 of 2"]);
}

#[test]
fn doctor_warns_until_second_member_has_ca() {
    let cluster = two_with_certificates();
    wait_for_finding(&cluster, "n2", ["authority", "warning", "member share-authority n2` on n1"]);
    let file = |name| cluster.data_dir(name).join("authority.pem");

    ClusterCa::create(ClusterId::new(1)).expect("a CA").save(&file("n2")).expect("write file");
    reload(&cluster, "n2", "not the authority of this cluster");
    assert!(!cluster.synod("n2", &["member", "invite"]).0.status.success());

    fs::copy(file("n1"), file("n2")).expect("copy file");
    crate::home::kill(cluster.pid("n2"), "HUP");
    wait_for_finding(&cluster, "n1", ["authority", "good", "have it"]);
    cluster.synod("n2", &["member", "invite"]).expect_code(0);
}

#[test]
fn tls_peer_urls_use_https_and_stay_unique() {
    let cluster = two_with_certificates();
    let listed = cluster.synod("n1", &["member", "list"]).stdout();
    for name in ["n1", "n2"] {
        assert!(listed.contains(&format!("https://{}:2380", cluster.address(name))), "{listed}");
    }
    let taken = cluster.synod("n1", &["member", "update", "n2", &cluster.peer_url("n1")]);
    taken.expect_code(4);
}

/// Simulates three machines with only `--listen-peer` set: every advertised client URL points to
/// the local member.
#[test]
fn doctor_passes_without_reachable_client_urls() {
    let mut cluster = ProcessCluster::empty();
    let (initial_cluster, url) = (cluster.initial_cluster(3), cluster.client_url("n1"));
    for name in MEMBERS {
        cluster.start(name, &["--initial-cluster", &initial_cluster, "--advertise-client", &url]);
    }
    wait_until_healthy(&cluster);
    cluster.kill("n3");
    wait_for_finding(&cluster, "n1", ["quorum", "warning", "`synod member remove n3`"]);
}

#[test]
fn doctor_passes_with_client_certificates() {
    let mut cluster = ProcessCluster::empty();
    let (initial_cluster, file) = (cluster.initial_cluster(3), write_pem(&cluster, "pem"));
    let tls = ["--client-cert", &file, "--client-key", &file, "--client-ca", &file];
    for name in MEMBERS {
        cluster.start(name, &[&tls[..], &["--initial-cluster", &initial_cluster]].concat());
    }
    wait_until_healthy(&cluster);
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_passes_with_auth() {
    let secured = crate::secured_cluster::SecuredCluster {
        cluster: ProcessCluster::new(3),
        pem_file: String::new(),
    };
    secured.enable_auth().await;
    wait_until_healthy(&secured.cluster);
}

#[test]
fn doctor_warns_of_expiring_certificate() {
    const DAY: Duration = Duration::from_secs(86_400);
    let mut cluster = ProcessCluster::empty();
    let (initial_cluster, path) = (cluster.initial_cluster(2), cluster.path("pem"));
    let file = path_string(&path);
    write_expiring_cert(&path, SystemTime::now() + DAY * 11 / 2);
    cluster.start("n1", &["--initial-cluster", &initial_cluster]);
    cluster.start(
        "n2",
        &["--initial-cluster", &initial_cluster, "--client-cert", &file, "--client-key", &file],
    );
    let expect_finding =
        |state, needle| wait_for_finding(&cluster, "n1", ["certificates", state, needle]);
    expect_finding("warning", "the client certificate of n2 expires in 5 days");
    write_expiring_cert(&path, SystemTime::now() - DAY * 3);
    expect_finding("bad", "expired 3 days ago");
    write_expiring_cert(&path, SystemTime::now() + DAY * 201 / 2);
    expect_finding("good", "100 days");
}

#[test]
fn warns_of_loopback_client_url_with_remote_peers() {
    let mut cluster = ProcessCluster::empty();
    // A single member never dials, so the address need not resolve.
    cluster.start("n1", &["--advertise-peer", "http://n1.invalid:2380"]);
    cluster.start("n2", &[]);
    ["n1", "n2"].iter().for_each(|name| wait_until_serving(&cluster, name));
    let warns = |name| cluster.logs(name).contains("clients on other machines cannot reach");
    assert_eq!((warns("n1"), warns("n2")), (true, false));
}

#[test]
fn moved_member_suggests_member_update() {
    let mut cluster = ProcessCluster::new(3);
    cluster.stop("n3");
    let (old, new) = (cluster.peer_url("n3"), cluster.peer_url("n13"));
    cluster.start("n3", &["--listen-peer", &new]);
    cluster.wait_for_log("n3", &format!("look for this one at {old}"));
    cluster.wait_for_log("n3", &format!("`synod member update n3 {new}`"));
    wait_for_finding(
        &cluster,
        "n3",
        ["addresses", "warning", &format!("cannot reach it at {old}")],
    );
    cluster.synod("n1", &["member", "update", "n3", &new]).expect_code(0);
    cluster.wait_until_ready("n3");
    wait_until_healthy(&cluster);
}

/// n3 starts late. Until then the store has its old address, which must not overwrite the new one.
#[tokio::test(flavor = "multi_thread")]
async fn readdress_reconnects_moved_cluster() {
    let mut cluster = ProcessCluster::new(3);
    FailoverClient::new(&[cluster.client_url("n1")]).put("key", "value").await;
    cluster.eventually("all", "all peer names are saved", || {
        let peers = |name| fs::read_to_string(cluster.data_dir(name).join("store/peers.json"));
        let has_all = |name| peers(name).is_ok_and(|peers| peers.matches("\"name\"").count() == 3);
        MEMBERS.into_iter().all(has_all).then_some(())
    });
    let urls = ["n11", "n12", "n13"].map(|name| cluster.peer_url(name));
    // A member can also be identified by its old URL.
    let members = ["n1".to_owned(), "n2".to_owned(), cluster.peer_url("n3")];
    let moves = [0, 1, 2].map(|index| format!("{}={}", members[index], urls[index]));
    let readdress = ["member", "readdress", &moves[0], &moves[1], &moves[2]];
    let running = run_on_member(&cluster, "n1", &readdress);
    running.expect_code(4);
    running.expect_stderr("Stop the member first");
    MEMBERS.iter().for_each(|name| cluster.kill(name));

    for (name, wrong, code, needle) in [
        ("n1", format!("n9={}", urls[0]), 3, "knows no member n9"),
        ("n1", format!("n1={}", cluster.peer_url("n2")), 4, "two members"),
        ("n1", "n1".to_owned(), 2, "NAME=URL"),
        ("n9", moves[0].clone(), 3, "--data-dir"),
    ] {
        let refused = run_on_member(&cluster, name, &["member", "readdress", &wrong]);
        refused.expect_code(code);
        refused.expect_stderr(needle);
    }
    MEMBERS.iter().for_each(|name| run_on_member(&cluster, name, &readdress).expect_code(0));
    cluster.start("n1", &["--listen-peer", &urls[0]]);
    cluster.start("n2", &["--listen-peer", &urls[1]]);
    cluster.eventually("n1", "two new addresses are listed", || {
        let listed = cluster.synod("n1", &["member", "list"]).stdout();
        (listed.contains(&urls[0]) && listed.contains(&urls[1])).then_some(())
    });
    cluster.start("n3", &["--listen-peer", &urls[2]]);
    cluster.wait_until_ready("n3");
    wait_until_healthy(&cluster);
    assert_eq!(
        FailoverClient::new(&[cluster.client_url("n3")]).values("key").await["key"],
        "value"
    );
}

#[test]
fn init_warns_on_restored_directory() {
    let mut cluster = ProcessCluster::new(1);
    let backup = path_string(&cluster.path("backup"));
    cluster.synod("n1", &["snapshot", "save", &backup]).expect_code(0);
    let members = format!("n2={}", cluster.peer_url("n2"));
    let restore = ["snapshot", "restore", &backup, "--name", "n2", "--initial-cluster", &members];
    run_on_member(&cluster, "n2", &restore).expect_code(0);
    cluster.start("n2", &["--init"]);
    wait_until_serving(&cluster, "n2");
    assert!(cluster.logs("n2").contains("--init has no effect"), "{}", cluster.logs("n2"));
}
