//! Tests a member that is started under the name `etcd`, as a drop-in replacement.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use synod_base::{ClusterId, MemberId};
use synod_crypto::{ClusterCa, MemberIdentity, MemberKey};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::home::{CliOutput, WAIT_TIMEOUT, http_request_to};
use crate::process_cluster::{FailoverClient, ProcessCluster};

/// A member must respond to probes before it has a quorum. Otherwise kubelet keeps restarting it,
/// and the cluster never forms.
#[test]
fn serves_probes_while_waiting_for_peers() {
    let mut cluster = ProcessCluster::empty();
    let [probes, clients] = [2381, 2379].map(|port| format!("{}:{port}", cluster.address("n1")));
    let probe = |path: &str| {
        let response = http_request_to("GET", &probes, &probes, path).ok()?;
        // The metrics port and the client port must report the same status.
        let other = http_request_to("GET", &clients, &clients, path).ok()?;
        (response.0 == other.0).then_some(response)
    };
    cluster.start_as_etcd(
        "n1",
        &["n1", "n2"],
        &["--listen-metrics-urls", &format!("http://{probes}")],
    );
    let liveness = cluster.eventually("n1", "/livez responds", || probe("/livez"));
    assert_eq!(liveness, (200, "ok\n".to_owned()));
    let liveness = probe("/health?exclude=NOSPACE&serializable=true").unwrap();
    assert_eq!(liveness, (200, r#"{"health":"true","reason":""}"#.to_owned()));
    let health = probe("/health").unwrap();
    assert_eq!(health, (503, "{\"health\":\"false\",\"reason\":\"RAFT NO LEADER\"}\n".to_owned()));
    let (status, report) = probe("/readyz").unwrap();
    assert_eq!(status, 503);
    assert!(report.contains("[-]linearizable_read failed: etcdserver: no leader"), "{report}");

    cluster.start_as_etcd("n2", &["n1", "n2"], &[]);
    cluster.eventually("n1", "the member is ready", || {
        probe("/readyz").filter(|(status, _)| *status == 200)
    });
    assert_eq!(probe("/livez").unwrap().0, 200);
    // Only the etcd front exports these metrics.
    assert!(probe("/metrics").unwrap().1.contains("etcd_server_has_leader 1"));
}

/// The hint must not suggest `synod server` flags, which a member that runs as `etcd` rejects.
#[test]
fn removed_member_hint_uses_etcd_flags() {
    let mut cluster = ProcessCluster::empty();
    let members = ["n1", "n2", "n3"];
    members.iter().for_each(|name| cluster.start_as_etcd(name, &members, &[]));
    members.iter().for_each(|name| cluster.wait_until_ready(name));
    let removed = if cluster.leader() == "n3" { "n2" } else { "n3" };
    cluster.synod("n1", &["member", "remove", removed]).expect_code(0);
    let remedy = "`etcdctl member add`, then --initial-cluster-state existing";
    cluster.eventually(removed, "the message is logged", || {
        cluster.logs(removed).contains(remedy).then_some(())
    });
    cluster.kill(removed);
    std::fs::remove_dir_all(cluster.data_dir(removed)).expect("remove data dir");
    cluster.synod("n1", &["member", "add", &cluster.peer_url(removed)]).expect_code(0);
    cluster.start_as_etcd(removed, &members, &["--initial-cluster-state", "existing"]);
    cluster.wait_until_ready(removed);
    cluster.converge();
}

#[test]
fn rejects_join_without_peers() {
    let mut cluster = ProcessCluster::empty();
    cluster.start_as_etcd("n1", &["n1"], &["--initial-cluster-state", "existing"]);
    let reason = "--initial-cluster names only this member";
    cluster.eventually("n1", "the message is logged", || {
        cluster.logs("n1").contains(reason).then_some(())
    });
}

/// Operators of etcd recover from a full store by restarting with a larger quota.
#[test]
fn restart_applies_new_quota() {
    let mut cluster = ProcessCluster::empty();
    let address = format!("{}:2379", cluster.address("n1"));
    for quota in ["3000000", "5000000"] {
        cluster.start_as_etcd("n1", &["n1"], &["--quota-backend-bytes", quota]);
        cluster.eventually("n1", "the quota is applied", || {
            let (_, metrics) = http_request_to("GET", &address, &address, "/metrics").ok()?;
            let line = format!("etcd_server_quota_backend_bytes {quota}\n");
            metrics.contains(&line).then_some(())
        });
        cluster.stop("n1");
    }
}

/// The history of one overwritten key must not fill the quota. Only root may compact, so other
/// users' clients could not recover.
#[tokio::test(flavor = "multi_thread")]
async fn overwrites_do_not_exhaust_quota() {
    let mut cluster = ProcessCluster::empty();
    cluster.start_as_etcd("n1", &["n1"], &["--quota-backend-bytes", "3000000"]);
    cluster.wait_until_ready("n1");
    cluster.eventually("n1", "the quota is applied", || {
        cluster.logs("n1").contains("quota and history are set").then_some(())
    });
    let (mut client, value) =
        (FailoverClient::new(&[cluster.client_url("n1")]), "v".repeat(100_000));
    for _ in 0..100 {
        client.put("key", &value).await;
    }
}

/// Writes a certificate for `hosts`, its key and the CA certificate to one file, which can serve as
/// any of the three.
pub(crate) fn issue_certificate(authority: &ClusterCa, member: u64, hosts: &[String], file: &Path) {
    let key = MemberKey::create().expect("a key");
    let issued = authority.issue(MemberId::new(member), &key.request().expect("a request"), hosts);
    let credentials =
        key.with_certificates(issued.expect("issue certificate")).expect("key matches certificate");
    credentials.save(file).expect("save credentials");
}

/// Certificates are renewed every few weeks, and members should not be restarted for it.
#[tokio::test(flavor = "multi_thread")]
async fn reloads_renewed_certificate() {
    let mut cluster = ProcessCluster::empty();
    let (hosts, file) = ([cluster.address("n1")], cluster.path("server.pem"));
    let authority = ClusterCa::create(ClusterId::new(1)).expect("an authority");
    issue_certificate(&authority, 1, &hosts, &file);
    let trusted = std::fs::read(&file).expect("read certificate");
    let path = file.to_str().expect("UTF-8 path");
    let [address] = &hosts;
    let url = format!("https://{address}:2379");
    let tls = ["--cert-file", path, "--key-file", path];
    let urls = ["--listen-client-urls", &url, "--advertise-client-urls", &url];
    cluster.start_as_etcd("n1", &["n1"], &[urls, tls].concat());

    let config = synod_crypto::client_config(&trusted, None, &["h2"]).expect("a configuration");
    let presented_id = async || {
        let name = address.clone().try_into().expect("an address is a name");
        let socket = TcpStream::connect((&**address, 2379)).await.ok()?;
        let stream = TlsConnector::from(config.clone()).connect(name, socket).await.ok()?;
        let certificate = stream.get_ref().1.peer_certificates()?.first()?.clone();
        Some(
            MemberIdentity::from_certificate(&certificate)
                .expect("member certificate")
                .member
                .get(),
        )
    };
    let eventually = async |member: u64| {
        let poll = async {
            while presented_id().await != Some(member) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(WAIT_TIMEOUT, poll)
            .await
            .expect("timed out waiting for the certificate");
    };
    eventually(1).await;
    issue_certificate(&authority, 2, &hosts, &file);
    eventually(2).await;
}

/// Without keepalive, the watches of a vanished client would never be released.
#[test]
fn enables_tcp_keepalive() {
    let cluster = ProcessCluster::new(1);
    let client =
        std::net::TcpStream::connect((cluster.address("n1"), 2379)).expect("connect to member");
    let hex = |address: std::io::Result<SocketAddr>| match address.expect("socket address") {
        SocketAddr::V4(addr) => {
            format!("{:08X}:{:04X}", u32::from_ne_bytes(addr.ip().octets()), addr.port())
        }
        SocketAddr::V6(addr) => panic!("{addr}"),
    };
    let (member, client) = (hex(client.peer_addr()), hex(client.local_addr()));
    // Find the member's end of the connection. Timer type 2 is the keepalive timer.
    cluster.eventually("n1", "the keepalive timer runs", || {
        let connections = std::fs::read_to_string("/proc/net/tcp").expect("read /proc/net/tcp");
        let fields = |line: &str| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        let end = connections.lines().map(fields).find(|end| end[1] == member && end[2] == client);
        end.filter(|end| end[5].starts_with("02:")).map(drop)
    });
}

/// Starting on etcd's data directory would give a user who only swaps the binary an empty store.
#[test]
fn rejects_etcd_data_dir() {
    let cluster = ProcessCluster::empty();
    std::fs::create_dir_all(cluster.data_dir("n1").join("member/wal")).expect("a directory");
    let refused = cluster.fail_to_start("n1", &[]);
    refused.expect_code(4);
    refused.expect_stderr("synod migrate");
    assert!(!cluster.data_dir("n1").join("store").exists());
}

#[test]
fn help_lists_the_flags_and_starts_nothing() {
    let cluster = ProcessCluster::empty();
    let etcd = cluster.path("etcd");
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_synod"), &etcd).expect("a link");
    for args in [&["--help"][..], &["-h"], &["--name", "n1", "--help"]] {
        let output = CliOutput(Command::new(&etcd).args(args).output().expect("run etcd symlink"));
        output.expect_code(0);
        assert!(output.stdout().contains("\n  --listen-client-urls\n"), "{}", output.stdout());
    }
}
