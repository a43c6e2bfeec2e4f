//! What etcd's place asks of a member that is started under that name.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use synod_base::{ClusterId, MemberId};
use synod_crypto::{ClusterCa, MemberIdentity, MemberKey};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::fleet::{Etcd, Fleet};
use crate::home::{PATIENCE, Ran, ask_at};

/// Kubelet restarts what does not answer, and members that are restarted in turn never find each other.
#[test]
fn a_member_that_waits_for_the_others_answers_probes() {
    let mut fleet = Fleet::empty();
    let [probes, clients] = [2381, 2379].map(|port| format!("{}:{port}", fleet.address("n1")));
    let ask = |path: &str| {
        let answer = ask_at("GET", &probes, &probes, path).ok()?;
        // Both ports may be probed.
        let other = ask_at("GET", &clients, &clients, path).ok()?;
        (answer.0 == other.0).then_some(answer)
    };
    fleet.start_as_etcd(
        "n1",
        &["n1", "n2"],
        &["--listen-metrics-urls", &format!("http://{probes}")],
    );
    let lives = fleet.eventually("n1", "it answers", || ask("/livez"));
    assert_eq!(lives, (200, "ok\n".to_owned()));
    let lives = ask("/health?exclude=NOSPACE&serializable=true").unwrap();
    assert_eq!(lives, (200, r#"{"health":"true","reason":""}"#.to_owned()));
    let health = ask("/health").unwrap();
    assert_eq!(health, (503, "{\"health\":\"false\",\"reason\":\"RAFT NO LEADER\"}\n".to_owned()));
    let (status, report) = ask("/readyz").unwrap();
    assert_eq!(status, 503);
    assert!(report.contains("[-]linearizable_read failed: etcdserver: no leader"), "{report}");

    fleet.start_as_etcd("n2", &["n1", "n2"], &[]);
    fleet.eventually("n1", "it is ready", || ask("/readyz").filter(|(status, _)| *status == 200));
    assert_eq!(ask("/livez").unwrap().0, 200);
    // Only the front knows these.
    assert!(ask("/metrics").unwrap().1.contains("etcd_server_has_leader 1"));
}

/// Whoever removes a member has etcd's flags at hand, and no others.
#[test]
fn what_a_removed_member_says_helps_by_the_name_etcd() {
    let mut fleet = Fleet::empty();
    let members = ["n1", "n2", "n3"];
    members.iter().for_each(|name| fleet.start_as_etcd(name, &members, &[]));
    members.iter().for_each(|name| fleet.wait_until_ready(name));
    let gone = if fleet.leader() == "n3" { "n2" } else { "n3" };
    fleet.synod("n1", &["member", "remove", gone]).expect_code(0);
    let remedy = "`etcdctl member add`, then --initial-cluster-state existing";
    fleet.eventually(gone, "it says so", || fleet.told(gone).contains(remedy).then_some(()));
    fleet.kill(gone);
    std::fs::remove_dir_all(fleet.data_dir(gone)).expect("it can be emptied");
    fleet.synod("n1", &["member", "add", &fleet.peer_url(gone)]).expect_code(0);
    fleet.start_as_etcd(gone, &members, &["--initial-cluster-state", "existing"]);
    fleet.wait_until_ready(gone);
    fleet.converge();
}

#[test]
fn who_names_nobody_to_join_is_told_so() {
    let mut fleet = Fleet::empty();
    fleet.start_as_etcd("n1", &["n1"], &["--initial-cluster-state", "existing"]);
    let reason = "--initial-cluster names this member only";
    fleet.eventually("n1", "it says so", || fleet.told("n1").contains(reason).then_some(()));
}

/// What one does in etcd when it has no space left.
#[test]
fn a_restart_with_another_quota_gives_the_store_that_quota() {
    let mut fleet = Fleet::empty();
    let address = format!("{}:2379", fleet.address("n1"));
    for quota in ["3000000", "5000000"] {
        fleet.start_as_etcd("n1", &["n1"], &["--quota-backend-bytes", quota]);
        fleet.eventually("n1", "it has the quota", || {
            let (_, metrics) = ask_at("GET", &address, &address, "/metrics").ok()?;
            let line = format!("etcd_server_quota_backend_bytes {quota}\n");
            metrics.contains(&line).then_some(())
        });
        fleet.stop("n1");
    }
}

/// It holds one short key. Nobody but root may compact, and clients of theirs would stand still.
#[tokio::test(flavor = "multi_thread")]
async fn what_is_overwritten_does_not_fill_a_store_with_a_quota() {
    let mut fleet = Fleet::empty();
    fleet.start_as_etcd("n1", &["n1"], &["--quota-backend-bytes", "3000000"]);
    fleet.wait_until_ready("n1");
    fleet.eventually("n1", "it has heard of the quota", || {
        fleet.told("n1").contains("quota and history are set").then_some(())
    });
    let (mut client, value) = (Etcd::new(&[fleet.client_url("n1")]), "v".repeat(100_000));
    for _ in 0..100 {
        client.put("key", &value).await;
    }
}

/// Writes a certificate for these hosts, the authority's and a key into one file, which is good wherever
/// one of them is asked for.
pub(crate) fn issue(authority: &ClusterCa, member: u64, hosts: &[String], file: &Path) {
    let key = MemberKey::create().expect("a key");
    let issued = authority.issue(MemberId::new(member), &key.request().expect("a request"), hosts);
    let credentials = key.with_certificates(issued.expect("it is issued")).expect("they fit");
    credentials.save(file).expect("it is written");
}

/// Certificates are renewed every few weeks, and members should not be restarted for it.
#[tokio::test(flavor = "multi_thread")]
async fn a_renewed_certificate_is_shown_without_a_restart() {
    let mut fleet = Fleet::empty();
    let (hosts, file) = ([fleet.address("n1")], fleet.path("server.pem"));
    let authority = ClusterCa::create(ClusterId::new(1)).expect("an authority");
    issue(&authority, 1, &hosts, &file);
    let trusted = std::fs::read(&file).expect("it is there");
    let path = file.to_str().expect("temporary paths are text");
    let [address] = &hosts;
    let url = format!("https://{address}:2379");
    let tls = ["--cert-file", path, "--key-file", path];
    let urls = ["--listen-client-urls", &url, "--advertise-client-urls", &url];
    fleet.start_as_etcd("n1", &["n1"], &[urls, tls].concat());

    let config = synod_crypto::client_config(&trusted, None, &["h2"]).expect("a configuration");
    let shown = async || {
        let name = address.clone().try_into().expect("an address is a name");
        let socket = TcpStream::connect((&**address, 2379)).await.ok()?;
        let stream = TlsConnector::from(config.clone()).connect(name, socket).await.ok()?;
        let certificate = stream.get_ref().1.peer_certificates()?.first()?.clone();
        Some(
            MemberIdentity::from_certificate(&certificate)
                .expect("it was issued here")
                .member
                .get(),
        )
    };
    let eventually = async |member: u64| {
        let is_shown = async {
            while shown().await != Some(member) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(PATIENCE, is_shown).await.expect("the certificate is shown");
    };
    eventually(1).await;
    issue(&authority, 2, &hosts, &file);
    eventually(2).await;
}

/// Its watches would be kept for ever.
#[test]
fn a_client_whose_machine_has_gone_is_noticed() {
    let fleet = Fleet::new(1);
    let client = std::net::TcpStream::connect((fleet.address("n1"), 2379)).expect("it listens");
    let hex = |address: std::io::Result<SocketAddr>| match address.expect("it is connected") {
        SocketAddr::V4(at) => {
            format!("{:08X}:{:04X}", u32::from_ne_bytes(at.ip().octets()), at.port())
        }
        SocketAddr::V6(at) => panic!("{at}"),
    };
    let (member, client) = (hex(client.peer_addr()), hex(client.local_addr()));
    // The member's end of the connection, and the timer that runs there: 2 is that of the keepalive.
    fleet.eventually("n1", "the system looks after the connection", || {
        let connections = std::fs::read_to_string("/proc/net/tcp").expect("the system's list");
        let fields = |line: &str| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        let end = connections.lines().map(fields).find(|end| end[1] == member && end[2] == client);
        end.filter(|end| end[5].starts_with("02:")).map(drop)
    });
}

/// Whoever replaces the program alone would find the store empty.
#[test]
fn the_data_of_etcd_is_left_to_etcd() {
    let fleet = Fleet::empty();
    std::fs::create_dir_all(fleet.data_dir("n1").join("member/wal")).expect("a directory");
    let refused = fleet.fail_to_start("n1", &[]);
    refused.expect_code(4);
    refused.expect_stderr("synod migrate");
    assert!(!fleet.data_dir("n1").join("store").exists());
}

#[test]
fn help_lists_the_flags_and_starts_nothing() {
    let fleet = Fleet::empty();
    let etcd = fleet.path("etcd");
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_synod"), &etcd).expect("a link");
    for args in [&["--help"][..], &["-h"], &["--name", "n1", "--help"]] {
        let ran = Ran(Command::new(&etcd).args(args).output().expect("it runs"));
        ran.expect_code(0);
        assert!(ran.stdout().contains("\n  --listen-client-urls\n"), "{}", ran.stdout());
    }
}
