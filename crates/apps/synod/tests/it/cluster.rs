//! Tests killing, replacing and upgrading cluster members under write load.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use synod_base::{ClusterId, MemberId};
use synod_crypto::{ClusterCa, MemberKey};
use tokio::task::JoinSet;

use crate::home::CliOutput;
use crate::process_cluster::{FailoverClient, ProcessCluster};

const WRITERS: usize = 4;

/// The longest allowed write during a leader change. Members wait up to seven seconds for a leader.
const MAX_WRITE_LATENCY: Duration = Duration::from_secs(10);

/// Background clients that write until stopped, and record every acknowledged write.
pub(crate) struct WriteLoad {
    stop: Arc<AtomicBool>,
    writers: JoinSet<WriterResult>,
}

/// One client's acknowledged writes, and its highest latency.
type WriterResult = (BTreeMap<String, String>, Duration);

impl WriteLoad {
    pub(crate) fn start(cluster: &ProcessCluster) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let urls: Vec<String> =
            cluster.names().iter().map(|name| cluster.client_url(name)).collect();
        let mut writers = JoinSet::new();
        for writer in 0..WRITERS {
            let (stop, mut client) = (Arc::clone(&stop), FailoverClient::new(&urls));
            writers.spawn(async move {
                let (mut written, mut longest) = (BTreeMap::new(), Duration::ZERO);
                for n in 0.. {
                    if stop.load(Ordering::Relaxed) {
                        break;
                    }
                    let (key, value) = (format!("load/{writer}/{}", n % 50), n.to_string());
                    let started = Instant::now();
                    client.put(&key, &value).await;
                    longest = longest.max(started.elapsed());
                    written.insert(key, value);
                }
                (written, longest)
            });
        }
        Self { stop, writers }
    }

    /// Stops the writers, and asserts that no write was slow and that every member has all
    /// acknowledged writes.
    pub(crate) async fn check(self, cluster: &ProcessCluster) {
        self.stop.store(true, Ordering::Relaxed);
        let (written, longest): (Vec<_>, Vec<_>) =
            self.writers.join_all().await.into_iter().unzip();
        assert!(longest.iter().all(|latency| *latency < MAX_WRITE_LATENCY), "{longest:?}");
        let written: BTreeMap<String, String> = written.into_iter().flatten().collect();
        assert!(written.len() > WRITERS, "{written:?}");
        cluster.converge();
        for name in cluster.names() {
            let found = FailoverClient::new(&[cluster.client_url(&name)]).values("load/").await;
            assert_eq!(found, written, "{name}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_kill_loses_no_acknowledged_write() {
    let mut cluster = ProcessCluster::new(3);
    let load = WriteLoad::start(&cluster);
    // Killing the leader is the most disruptive case.
    for _ in 0..2 {
        let victim = cluster.leader();
        cluster.kill(&victim);
        cluster.leader();
        cluster.start(&victim, &[]);
        cluster.wait_until_ready(&victim);
    }
    load.check(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_restart_fails_no_request() {
    let mut cluster = ProcessCluster::new(3);
    let load = WriteLoad::start(&cluster);
    for name in cluster.names() {
        cluster.stop(&name);
        cluster.start(&name, &[]);
        cluster.wait_until_ready(&name);
    }
    load.check(&cluster).await;
}

/// `--feature-level 1` simulates an older release: the member advertises that level, and stops at
/// any newer operation.
#[tokio::test(flavor = "multi_thread")]
async fn rolling_upgrade_raises_feature_level() {
    const OLD_RELEASE_ARGS: [&str; 2] = ["--feature-level", "1"];
    let mut cluster = ProcessCluster::with_args(3, &OLD_RELEASE_ARGS);
    let new_level = u64::from(synod_member::FEATURE_LEVEL);
    let level =
        |cluster: &ProcessCluster, name: &str| cluster.status(name)?["feature_level"].as_u64();
    let load = WriteLoad::start(&cluster);
    for name in cluster.names() {
        for other in cluster.names() {
            assert_eq!(level(&cluster, &other), Some(1), "{other} before {name} is new");
        }
        cluster.stop(&name);
        cluster.start(&name, &[]);
        cluster.wait_until_ready(&name);
    }
    cluster.eventually("all", "the level rises", || {
        let is_new = |name: &String| level(&cluster, name) == Some(new_level);
        cluster.names().iter().all(is_new).then_some(())
    });
    let join = ["--join", &cluster.peer_url("n1")];
    let refused = cluster.fail_to_start("n4", &[&OLD_RELEASE_ARGS[..], &join].concat());
    refused.expect_code(4);
    refused.expect_stderr(&format!(
        "has feature level {new_level}, and the joining release supports only 1"
    ));
    // A downgrade is no longer possible.
    cluster.stop("n1");
    cluster
        .fail_to_start("n1", &OLD_RELEASE_ARGS)
        .expect_stderr(&format!("has feature level {new_level}"));
    cluster.start("n1", &[]);
    cluster.wait_until_ready("n1");
    load.check(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replaces_lost_member() {
    let mut cluster = ProcessCluster::new(3);
    let load = WriteLoad::start(&cluster);
    cluster.kill("n3");
    cluster.synod("n1", &["member", "remove", "n3"]).expect_code(0);
    let join = ["--join", &cluster.peer_url("n2")];
    cluster.synod("n1", &["member", "add", &cluster.peer_url("n4")]).expect_code(0);
    cluster.start("n4", &join);
    cluster.eventually("n4", "the member is a voter", || {
        cluster.status("n4").filter(|status| status["is_learner"] == false).map(drop)
    });
    cluster.wait_until_ready("n4");
    load.check(&cluster).await;
    let doctor = cluster.synod("n1", &["doctor", "--output", "json"]);
    doctor.expect_code(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_member_exits_and_can_rejoin() {
    let mut cluster = ProcessCluster::new(3);
    // Remove a follower. A leader would first transfer leadership, to a member that may not have
    // contacted the third yet.
    let removed = if cluster.leader() == "n3" { "n2" } else { "n3" };
    let id =
        cluster.status(removed).expect("member status")["id"].as_str().expect("an id").to_owned();
    cluster.synod("n1", &["member", "remove", removed]).expect_code(0);
    expect_permanent_stop(
        &mut cluster,
        removed,
        &format!("member {id} was removed from the cluster"),
    );
    wipe_data_dir(&cluster, removed);
    cluster.start(removed, &["--join", &cluster.peer_url("n1")]);
    cluster.wait_until_ready(removed);
    cluster.converge();
}

/// The member returns with its old id, which derives from its flags, but without its log and votes.
/// Together with the third member it could form a quorum that loses the write.
#[tokio::test(flavor = "multi_thread")]
async fn rejects_member_that_lost_its_disk() {
    let mut cluster = ProcessCluster::new(3);
    wait_for_incarnations(&cluster);
    cluster.kill("n3");
    FailoverClient::new(&[cluster.client_url("n1")]).put("key", "value").await;
    let lost_id =
        cluster.status("n2").expect("member status")["id"].as_str().expect("an id").to_owned();
    let initial_cluster = cluster.initial_cluster(3);
    cluster.kill("n2");
    wipe_data_dir(&cluster, "n2");
    cluster.start("n2", &["--initial-cluster", &initial_cluster]);
    wait_for_lost_directory_log(&cluster, "n1", &lost_id);
    expect_permanent_stop(&mut cluster, "n2", &lost_directory_message(&lost_id));
    cluster.kill("n1");
    cluster.start("n3", &[]);
    cluster.start("n1", &[]);
    cluster.wait_until_ready("n1");
    cluster.wait_until_ready("n3");

    // Follow the error's advice.
    cluster.synod("n1", &["member", "remove", &lost_id]).expect_code(0);
    wipe_data_dir(&cluster, "n2");
    cluster.start("n2", &["--join", &cluster.peer_url("n1")]);
    cluster.wait_until_ready("n2");
    cluster.converge();
    for name in cluster.names() {
        let found = FailoverClient::new(&[cluster.client_url(&name)]).values("key").await;
        assert_eq!(found["key"], "value", "{name}");
    }
}

/// Two wiped members of three are a quorum. If they bootstrapped again, they would serve an empty
/// store under the old cluster id.
#[tokio::test(flavor = "multi_thread")]
async fn wiped_majority_does_not_bootstrap_again() {
    let mut cluster = ProcessCluster::new(3);
    wait_for_incarnations(&cluster);
    let id = |name: &str| {
        cluster.status(name).expect("member status")["id"].as_str().expect("an id").to_owned()
    };
    let lost = ["n2", "n3"].map(|name| (name, id(name)));
    let initial_cluster = cluster.initial_cluster(3);
    for (name, _) in &lost {
        cluster.kill(name);
        wipe_data_dir(&cluster, name);
    }
    for (name, _) in &lost {
        cluster.start(name, &["--initial-cluster", &initial_cluster]);
    }
    for (name, id) in &lost {
        expect_permanent_stop(&mut cluster, name, &lost_directory_message(id));
    }
}

/// The wiped member bootstraps as a sole voter again, and would serve an empty store.
#[tokio::test(flavor = "multi_thread")]
async fn wiped_first_member_stops_on_peer_contact() {
    let mut cluster = ProcessCluster::empty();
    cluster.start("n1", &[]);
    cluster.wait_until_ready("n1");
    for name in ["n2", "n3"] {
        cluster.start(name, &["--join", &cluster.peer_url("n1")]);
        cluster.eventually(name, "the member is a voter", || {
            cluster.status(name).filter(|status| status["is_learner"] == false).map(drop)
        });
        cluster.wait_until_ready(name);
    }
    wait_for_incarnations(&cluster);
    let lost_id =
        cluster.status("n1").expect("member status")["id"].as_str().expect("an id").to_owned();
    cluster.kill("n1");
    wipe_data_dir(&cluster, "n1");
    FailoverClient::new(&[cluster.client_url("n2"), cluster.client_url("n3")])
        .put("key", "value")
        .await;
    cluster.start("n1", &[]);
    expect_permanent_stop(&mut cluster, "n1", &lost_directory_message(&lost_id));
    cluster.converge();
    let found = FailoverClient::new(&[cluster.client_url("n3")]).values("key").await;
    assert_eq!(found["key"], "value");
}

/// Waits until each of the three members has recorded every member's incarnation (the identity of
/// its data directory), so that it can detect a wiped peer.
fn wait_for_incarnations(cluster: &ProcessCluster) {
    cluster.eventually("all", "all incarnations are recorded", || {
        let knows_all = |name: &String| {
            let known = std::fs::read_to_string(cluster.data_dir(name).join("store/incarnations"));
            known.is_ok_and(|known| known.lines().count() == 3)
        };
        cluster.names().iter().all(knows_all).then_some(())
    });
}

fn wipe_data_dir(cluster: &ProcessCluster, name: &str) {
    std::fs::remove_dir_all(cluster.data_dir(name)).expect("remove data dir");
}

fn lost_directory_message(id: &str) -> String {
    format!("the data directory of member {id} was lost or replaced")
}

/// Waits until member `name` logs that the member `lost_id` returned without its data.
fn wait_for_lost_directory_log(cluster: &ProcessCluster, name: &str, lost_id: &str) {
    let reason = lost_directory_message(lost_id);
    cluster.eventually(name, "the lost directory is logged", || {
        let logs = cluster.logs(name);
        logs.lines().any(|line| line.contains("ERROR") && line.contains(&reason)).then_some(())
    });
}

/// Waits until the member stops with `reason`, and asserts that it cannot restart.
fn expect_permanent_stop(cluster: &mut ProcessCluster, name: &str, reason: &str) {
    let stopped = format!("the store has stopped: {reason}");
    cluster.eventually(name, "the store stops", || {
        cluster.logs(name).contains(&stopped).then_some(())
    });
    cluster.kill(name);
    cluster.fail_to_start(name, &[]).expect_stderr(reason);
}

#[tokio::test(flavor = "multi_thread")]
async fn restores_backup_as_new_cluster() {
    let mut cluster = ProcessCluster::new(1);
    let mut client = FailoverClient::new(&[cluster.client_url("n1")]);
    client.put("key", "value").await;
    let file = cluster.path("backup");
    let file = file.to_str().expect("UTF-8 path");
    cluster.synod("n1", &["snapshot", "save", file]).expect_code(0);
    cluster.synod("n1", &["snapshot", "status", file]).expect_code(0);
    let (dir, members) = (cluster.data_dir("n2"), format!("n2={}", cluster.peer_url("n2")));
    let dir = dir.to_str().expect("UTF-8 path");
    let restore = ["--data-dir", dir, "snapshot", "restore", file, "--name", "n2"];
    let restore = [&restore[..], &["--initial-cluster", &members]].concat();
    cluster.synod("n1", &restore).expect_code(0);
    cluster.synod("n1", &restore).expect_code(4);
    cluster.start("n2", &[]);
    cluster.wait_until_ready("n2");
    let (old, new) = (cluster.status("n1").unwrap(), cluster.status("n2").unwrap());
    assert_ne!(old["cluster_id"], new["cluster_id"]);
    let found = FailoverClient::new(&[cluster.client_url("n2")]).values("key").await;
    assert_eq!(found["key"], "value");

    cluster.stop("n2");
    let doctor = cluster.synod("n1", &["doctor", dir, "--output", "json"]);
    doctor.expect_code(0);
    let id = new["id"].as_str().expect("an id");
    assert!(doctor.stdout().contains(id), "{}", doctor.stdout());
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_join_requires_single_use_token() {
    let mut cluster = ProcessCluster::empty();
    cluster.start("n1", &["--init"]);
    cluster.wait_until_ready("n1");
    let peer = cluster.peer_url("n1");
    let refused = cluster.fail_to_start("n2", &["--join", &peer]);
    refused.expect_code(4);
    refused.expect_stderr("a join token is needed");
    refused.expect_stderr("`synod member invite`");
    let invited = cluster.synod("n1", &["member", "invite"]);
    invited.expect_code(0);
    let token = invited.stdout().trim().to_owned();
    cluster.start("n2", &["--join", &peer, "--token", &token]);
    cluster.wait_until_ready("n2");
    let again = cluster.fail_to_start("n3", &["--join", &peer, "--token", &token]);
    again.expect_code(4);
    again.expect_stderr("token");
    FailoverClient::new(&[cluster.client_url("n2")]).put("key", "value").await;
    cluster.converge();
    cluster.stop("n2");
    cluster.start("n2", &[]);
    cluster.wait_until_ready("n2");
}

/// Runs the documented commands verbatim, except for a private address and home directory.
#[test]
fn documented_commands_start_cluster() {
    let cluster = ProcessCluster::empty();
    let documentation = include_str!("../../../../../docs/operate/cluster.md");
    let (_, section) = documentation.split_once("## Start one\n").expect("find section");
    let blocks = section.split("```sh\n").skip(1).filter_map(|block| block.split("```").next());
    let with_test_address = |block: &str| block.replace("127.0.0.1", &cluster.address("n1"));
    let blocks: Vec<String> = blocks.take(2).map(with_test_address).collect();
    let shell = |script: &str| {
        let binary = Path::new(env!("CARGO_BIN_EXE_synod")).parent().expect("a folder");
        let path = std::env::var("PATH").expect("a path");
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).env("PATH", format!("{}:{path}", binary.display()));
        shell.env("HOME", cluster.path(""));
        shell
    };

    // The members exit when the shell's stdin closes, even if this test panics.
    let end = "trap '' TERM; read end; kill 0; wait";
    let log = File::create(cluster.path("shell.log")).expect("a log");
    let mut members = shell(&format!("{}\n{end}", blocks[0]));
    let members = members.process_group(0).stdin(Stdio::piped()).stderr(log).spawn();
    let mut members = members.expect("spawn shell");
    cluster.eventually("shell", "all are ready", || {
        let logs = cluster.logs("shell");
        (logs.matches("ready to serve client requests").count() == 3).then_some(())
    });
    // A member that has just started may not have published its name yet.
    cluster.eventually("shell", "all are listed", || {
        let listed = CliOutput(shell(&blocks[1]).output().expect("run command"));
        ["n1", "n2", "n3"].iter().all(|name| listed.stdout().contains(name)).then_some(())
    });
    drop(members.stdin.take());
    members.wait().expect("wait for exit");
}

/// A script starts members at the same time. Only one may catch up at a time; the others wait, and
/// their tokens stay valid.
#[test]
fn concurrent_joins_succeed() {
    let mut cluster = ProcessCluster::empty();
    cluster.start("n1", &["--init"]);
    cluster.wait_until_ready("n1");
    let names = ["n2", "n3", "n4"];
    let tokens = names.map(|name| {
        let invited = cluster.synod("n1", &["member", "invite"]);
        invited.expect_code(0);
        let file = cluster.path(&format!("{name}.token"));
        std::fs::write(&file, invited.stdout()).expect("write file");
        file
    });
    for (name, token) in names.iter().zip(&tokens) {
        let token = token.to_str().expect("UTF-8 path");
        cluster.start(name, &["--join", &cluster.peer_url("n1"), "--token-file", token]);
    }
    for name in names {
        cluster.eventually(name, "the member is a voter", || {
            cluster.status(name).filter(|status| status["is_learner"] == false).map(drop)
        });
        cluster.wait_until_ready(name);
    }
    let token = tokens[0].to_str().expect("UTF-8 path");
    let again =
        cluster.fail_to_start("n5", &["--join", &cluster.peer_url("n1"), "--token-file", token]);
    again.expect_code(4);
    again.expect_stderr("token");
}

/// Without a copy of the CA, no member could join once the first member is lost.
#[test]
fn copied_ca_can_invite_members() {
    let mut cluster = ProcessCluster::empty();
    cluster.start("n1", &["--init"]);
    cluster.wait_until_ready("n1");
    let invite = |cluster: &ProcessCluster, name| {
        let invited = cluster.synod(name, &["member", "invite"]);
        invited.expect_code(0);
        invited.stdout().trim().to_owned()
    };
    for name in ["n2", "n3"] {
        let token = invite(&cluster, "n1");
        cluster.start(name, &["--join", &cluster.peer_url("n1"), "--token", &token]);
        cluster.wait_until_ready(name);
        cluster.eventually(name, "the member is a voter", || {
            cluster.status(name).filter(|status| status["is_learner"] == false).map(drop)
        });
    }
    let authority = |name| cluster.data_dir(name).join("authority.pem");
    std::fs::copy(authority("n1"), authority("n2")).expect("copy CA");
    cluster.kill("n1");
    cluster.synod("n2", &["member", "remove", "n1"]).expect_code(0);
    cluster.stop("n2");
    cluster.start("n2", &[]);
    cluster.wait_until_ready("n2");
    let token = invite(&cluster, "n2");
    cluster.start("n4", &["--join", &cluster.peer_url("n2"), "--token", &token]);
    cluster.wait_until_ready("n4");
}

#[test]
fn rejects_join_at_client_address() {
    let cluster = ProcessCluster::new(1);
    let refused = cluster.fail_to_start("n2", &["--join", &cluster.client_url("n1")]);
    refused.expect_code(2);
    refused.expect_stderr("is not a peer address");
    refused.expect_stderr("usually 2380");
}

#[test]
fn public_listener_requires_certificates() {
    let cluster = ProcessCluster::empty();
    for listen in ["--listen-client", "--listen-peer"] {
        let advertise = listen.replace("listen", "advertise");
        let output =
            cluster.fail_to_start("n1", &[listen, "0.0.0.0:0", &advertise, "http://10.0.0.1:1"]);
        output.expect_code(6);
        output.expect_stderr("SYN-0014");
    }
}

/// The program name alone selects etcd mode.
#[tokio::test(flavor = "multi_thread")]
async fn accepts_etcd_flags_when_named_etcd() {
    let cluster = ProcessCluster::empty();
    let etcd = cluster.path("etcd");
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_synod"), &etcd).expect("a link");
    let run = |args: &[&str]| Command::new(&etcd).args(args).output().expect("run command");
    let version = run(&["--version"]);
    assert!(String::from_utf8_lossy(&version.stdout).starts_with("etcd Version: 3."));
    let refused = run(&["--client-crl-file=/x"]);
    assert_eq!(refused.status.code(), Some(2));

    let (client, peer) = (cluster.client_url("n1"), cluster.peer_url("n1"));
    let mut server = Command::new(&etcd)
        .args(["--name", "n1", "--data-dir"])
        .arg(cluster.path("data"))
        .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
        .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
        .args(["--initial-cluster", &format!("n1={peer}"), "--snapshot-count=100"])
        .stderr(Stdio::null())
        .spawn()
        .expect("spawn server");
    cluster.wait_until_ready("n1");
    FailoverClient::new(&[client]).put("key", "value").await;
    server.kill().expect("kill server");
    server.wait().expect("wait for exit");
}

/// Uses kubeadm's peer setup: host certificates issued by an external CA.
#[tokio::test(flavor = "multi_thread")]
async fn etcd_mode_authenticates_peers_with_external_ca() {
    let mut cluster = ProcessCluster::empty();
    let [trusted_ca, other_ca] =
        [1, 2].map(|id| ClusterCa::create(ClusterId::new(id)).expect("a CA"));
    let ca = cluster.path("ca.pem");
    trusted_ca.save(&ca).expect("write file");
    let start =
        |cluster: &mut ProcessCluster, name: &str, authority: &ClusterCa, members: &[&str]| {
            let (key, file) =
                (MemberKey::create().expect("a key"), cluster.path(&format!("{name}.pem")));
            let (request, hosts) = (key.request().expect("a request"), [cluster.address(name)]);
            let issued =
                authority.issue(MemberId::new(99), &request, &hosts).expect("issue certificate");
            key.with_certificates(issued)
                .expect("key matches certificate")
                .save(&file)
                .expect("write file");
            let url = |name: &str| format!("https://{}:2380", cluster.address(name));
            let pairs: Vec<String> =
                members.iter().map(|name| format!("{name}={}", url(name))).collect();
            let state = if members.len() > 3 { "existing" } else { "new" };
            let args = [
                format!("--initial-advertise-peer-urls={}", url(name)),
                format!("--initial-cluster={}", pairs.join(",")),
                format!("--initial-cluster-state={state}"),
                format!("--listen-peer-urls={}", url(name)),
                format!("--peer-cert-file={}", file.display()),
                "--peer-client-cert-auth=true".to_owned(),
                format!("--peer-key-file={}", file.display()),
                format!("--peer-trusted-ca-file={}", ca.display()),
            ];
            cluster.start_as_etcd(name, members, &args.each_ref().map(String::as_str));
        };
    let initial_cluster = ["n1", "n2", "n3"];
    initial_cluster
        .iter()
        .for_each(|name| start(&mut cluster, name, &trusted_ca, &initial_cluster));
    initial_cluster.iter().for_each(|name| cluster.wait_until_ready(name));
    FailoverClient::new(&[cluster.client_url("n1")]).put("key", "value").await;

    let url = format!("https://{}:2380", cluster.address("n4"));
    cluster.synod("n1", &["member", "add", &url]).expect_code(0);
    start(&mut cluster, "n4", &trusted_ca, &["n1", "n2", "n3", "n4"]);
    cluster.wait_until_ready("n4");
    cluster.converge();
    let found = FailoverClient::new(&[cluster.client_url("n4")]).values("key").await;
    assert_eq!(found["key"], "value");

    start(&mut cluster, "n5", &other_ca, &["n1", "n2", "n3", "n5"]);
    cluster.eventually("n5", "the certificate is rejected", || {
        cluster.logs("n5").contains("UnknownCA").then_some(())
    });
}
