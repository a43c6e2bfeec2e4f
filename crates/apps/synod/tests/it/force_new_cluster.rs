//! Tests `--force-new-cluster`, which recovers from the permanent loss of a quorum.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::advice::assert_advice;
use crate::operating::wait_for_finding;
use crate::process_cluster::{FailoverClient, ProcessCluster};
use crate::stale_copies::copy_dir;

const FORCE: &str = "--force-new-cluster";

pub(crate) fn path_str(path: &Path) -> &str {
    path.to_str().expect("UTF-8 path")
}

pub(crate) async fn put_keys(
    cluster: &ProcessCluster,
    name: &str,
    numbers: std::ops::Range<usize>,
) {
    let mut client = FailoverClient::new(&[cluster.client_url(name)]);
    for number in numbers {
        client.put(&format!("key-{number:03}"), "value").await;
    }
}

pub(crate) async fn count_keys(cluster: &ProcessCluster, name: &str) -> usize {
    FailoverClient::new(&[cluster.client_url(name)]).values("key-").await.len()
}

/// Returns a three-member cluster with 20 keys in a snapshot and 20 more in the log. All members
/// are killed, and only n1's directory is left.
pub(crate) async fn with_one_survivor() -> ProcessCluster {
    let mut cluster = ProcessCluster::new(3);
    put_keys(&cluster, "n1", 0..20).await;
    cluster.synod("n1", &["snapshot", "save", path_str(&cluster.path("early"))]).expect_code(0);
    put_keys(&cluster, "n1", 20..40).await;
    cluster.converge();
    wipe_all_but(&mut cluster, "n1");
    cluster
}

fn wipe_all_but(cluster: &mut ProcessCluster, survivor: &str) {
    for name in cluster.names() {
        cluster.kill(&name);
        if name != survivor {
            fs::remove_dir_all(cluster.data_dir(&name)).expect("remove data dir");
        }
    }
}

pub(crate) fn member_names(cluster: &ProcessCluster, name: &str) -> Vec<String> {
    let listed = cluster.synod(name, &["member", "list", "--output", "json"]);
    let listing: Value = serde_json::from_str(&listed.stdout()).expect("JSON");
    let members = listing["members"].as_array().expect("a list").iter();
    let mut names: Vec<String> =
        members.map(|member| member["name"].as_str().expect("a name").to_owned()).collect();
    names.sort();
    names
}

/// Joins `name` with a token from `inviter`, and waits until it is a voter.
pub(crate) fn join_with_token(cluster: &mut ProcessCluster, name: &str, inviter: &str) {
    let invited = cluster.synod(inviter, &["member", "invite"]);
    invited.expect_code(0);
    cluster
        .start(name, &["--join", &cluster.peer_url(inviter), "--token", invited.stdout().trim()]);
    cluster.wait_until_ready(name);
    cluster.eventually(name, "the member is a voter", || {
        cluster.status(name).filter(|status| status["is_learner"] == false).map(drop)
    });
}

fn cluster_id(cluster: &ProcessCluster, name: &str) -> String {
    cluster.status(name).expect("the member responds")["cluster_id"]
        .as_str()
        .expect("an id")
        .to_owned()
}

fn old_store_dir(cluster: &ProcessCluster, name: &str) -> PathBuf {
    cluster.data_dir(name).join(format!("before-{}", cluster_id(cluster, name)))
}

/// Returns the last log position as `synod doctor` prints it: `(term 2, index 51)`.
fn last_position(cluster: &ProcessCluster, directory: &Path) -> String {
    let found = cluster.synod("n1", &["doctor", path_str(directory)]).stdout();
    let (_, rest) = found.split_once("the last entry is ").expect(&found);
    rest.split_inclusive(')').next().expect("a position").to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn forces_new_cluster_only_once() {
    let mut cluster = with_one_survivor().await;
    let last = last_position(&cluster, &cluster.data_dir("n1"));
    cluster.start("n1", &[FORCE]);
    cluster.wait_until_ready("n1");
    assert_eq!(count_keys(&cluster, "n1").await, 40);
    assert_eq!(member_names(&cluster, "n1"), ["n1"]);
    let logs = cluster.logs("n1");
    let needles = [
        &*format!("{last}, written 20"),
        "uncertain:",
        "later writes",
        "not damaged",
        "41 of etcd",
    ];
    assert!(needles.iter().all(|needle| logs.contains(needle)), "{logs}");
    assert_eq!(
        last_position(&cluster, &old_store_dir(&cluster, "n1")),
        last,
        "the old store is kept"
    );
    let backup = cluster.path("backup");
    cluster.synod("n1", &["snapshot", "save", path_str(&backup)]).expect_code(0);
    let status =
        cluster.synod("n1", &["snapshot", "status", path_str(&backup), "--output", "json"]);
    let status: Value = serde_json::from_str(&status.stdout()).expect("JSON");
    assert!(status["keyspaces"][0]["revision"].as_u64() > Some(1 << 40), "{status}");

    // Repeating the flag must have no effect, because it may stay in a systemd unit while the
    // cluster grows.
    let forced_cluster_id = cluster_id(&cluster, "n1");
    cluster.start("n2", &["--join", &cluster.peer_url("n1")]);
    cluster.wait_until_ready("n2");
    cluster.stop("n1");
    cluster.start("n1", &[FORCE]);
    cluster.wait_until_ready("n1");
    assert_eq!(cluster_id(&cluster, "n1"), forced_cluster_id);
    assert_eq!(member_names(&cluster, "n1"), ["n1", "n2"]);
    assert!(cluster.logs("n1").contains("was already applied to this directory"));

    // Force a new cluster again, as the log advises.
    wipe_all_but(&mut cluster, "n1");
    fs::remove_file(cluster.data_dir("n1").join("store/forced.txt")).expect("remove report");
    cluster.start("n1", &[FORCE]);
    cluster.wait_until_ready("n1");
    assert_ne!(cluster_id(&cluster, "n1"), forced_cluster_id);
    assert_eq!(count_keys(&cluster, "n1").await, 40);
}

/// Guards against etcd #20071 (E17), where the old members remained in the membership.
#[tokio::test(flavor = "multi_thread")]
async fn etcd_mode_leaves_one_member() {
    let mut cluster = with_one_survivor().await;
    cluster.start_as_etcd("n1", &["n1", "n2", "n3"], &[FORCE]);
    cluster.wait_until_ready("n1");
    assert_eq!(count_keys(&cluster, "n1").await, 40);
    assert_eq!(member_names(&cluster, "n1"), ["n1"]);
}

#[test]
fn rejected_while_quorum_is_reachable() {
    assert_advice("SYN-0016", &["without `--force-new-cluster`", "synod member remove NAME"]);
    let mut cluster = ProcessCluster::new(3);
    let old = cluster_id(&cluster, "n1");
    cluster.kill("n1");
    cluster.kill("n3");
    let refused = cluster.fail_to_start("n1", &[FORCE]);
    refused.expect_code(4);
    refused.expect_stderr("SYN-0016");
    refused.expect_stderr(&cluster.peer_url("n2"));
    cluster.start("n1", &[]);
    cluster.wait_until_ready("n1");
    assert_eq!(cluster_id(&cluster, "n1"), old);
    cluster.synod("n1", &["member", "remove", "n3"]).expect_code(0);
}

#[test]
fn both_clusters_warn_when_old_member_returns() {
    assert_advice("SYN-0019", &["synod doctor DIR", "store/forced.txt", "--join"]);
    for has_certificates in [false, true] {
        let mut cluster = ProcessCluster::empty();
        let join = |cluster: &mut ProcessCluster, name| match has_certificates {
            true => join_with_token(cluster, name, "n1"),
            false => cluster.join(name, "n1"),
        };
        cluster.start("n1", if has_certificates { &["--init"] } else { &[] });
        cluster.wait_until_ready("n1");
        join(&mut cluster, "n2");
        cluster.kill("n1");
        cluster.kill("n2");
        cluster.start("n1", &[FORCE]);
        cluster.wait_until_ready("n1");
        cluster.start("n2", &[]);
        for (name, needle) in
            [("n1", "another cluster have connected"), ("n2", "the address of n1")]
        {
            cluster.wait_for_log(name, "[SYN-0019]");
            wait_for_finding(&cluster, name, ["clusters", "bad", needle]);
        }

        cluster.stop("n2");
        let refused = cluster.fail_to_start("n2", &["--join", &cluster.peer_url("n1")]);
        refused.expect_code(4);
        refused.expect_stderr("move the directory aside");
        assert!(last_position(&cluster, &cluster.data_dir("n2")).starts_with("(term "));
        assert!(cluster.data_dir("n1").join("store/forced.txt").exists());
        fs::rename(cluster.data_dir("n2"), cluster.path("aside")).expect("rename path");
        join(&mut cluster, "n2");
        assert_eq!(member_names(&cluster, "n2"), ["n1", "n2"]);
    }
}

/// n1 has missed five writes when it bootstraps the new cluster.
#[tokio::test(flavor = "multi_thread")]
async fn recovers_lost_writes_from_old_directory() {
    assert_advice("SYN-0019", &["copy the directory", "--force-new-cluster", "mod_revision"]);
    let mut cluster = ProcessCluster::new(3);
    put_keys(&cluster, "n1", 0..20).await;
    cluster.converge();
    cluster.kill("n1");
    put_keys(&cluster, "n2", 20..25).await;
    cluster.kill("n2");
    cluster.kill("n3");
    cluster.start("n1", &[FORCE]);
    cluster.wait_until_ready("n1");
    assert_eq!(count_keys(&cluster, "n1").await, 20);
    let report =
        fs::read_to_string(cluster.data_dir("n1").join("store/forced.txt")).expect("read report");
    let (before, _) = report.split_once(" of etcd").expect(&report);
    let revision = before.rsplit(' ').next().and_then(|word| word.parse().ok()).expect(&report);

    copy_dir(&cluster.data_dir("n2"), &cluster.data_dir("n9"));
    cluster.start("n9", &[FORCE]);
    cluster.wait_for_log("n9", "ready to serve");
    let lost =
        FailoverClient::new(&[cluster.client_url("n9")]).values_after("key-", revision).await;
    assert!(lost.keys().eq(["key-020", "key-021", "key-022", "key-023", "key-024"]), "{lost:?}");
}

#[test]
fn rejected_without_data_or_under_pbft() {
    let cluster = ProcessCluster::empty();
    let empty = cluster.fail_to_start("n1", &[FORCE]);
    empty.expect_code(3);
    empty.expect_stderr("nothing to start from");
    fs::create_dir_all(cluster.data_dir("n2").join("pbft")).expect("a directory");
    let pbft = [FORCE, "--consensus", "pbft", "--roster", "roster", "--signing-key", "key"];
    for refused in [cluster.fail_to_start("n2", &[FORCE]), cluster.fail_to_start("n3", &pbft)] {
        refused.expect_code(2);
        refused.expect_stderr("is for Raft stores");
    }
}

/// A normal start rejects a corrupt log. `--force-new-cluster` keeps the entries before the
/// corruption.
#[tokio::test(flavor = "multi_thread")]
async fn applies_log_up_to_corruption() {
    let mut cluster = ProcessCluster::new(1);
    put_keys(&cluster, "n1", 0..20).await;
    cluster.stop("n1");
    for file in fs::read_dir(cluster.data_dir("n1").join("store")).expect("list store") {
        let path = file.expect("an entry").path();
        let mut bytes = fs::read(&path).expect("a file");
        let head = &bytes[..bytes.len().min(1 << 20)];
        if let Some(index) = head.windows(7).position(|window| window == b"key-010") {
            bytes[index] ^= 1;
            fs::write(path, bytes).expect("written");
        }
    }
    cluster.fail_to_start("n1", &[]).expect_stderr("SYN-0004");
    let last = last_position(&cluster, &cluster.data_dir("n1"));
    cluster.start("n1", &[FORCE]);
    cluster.wait_until_ready("n1");
    assert_eq!(count_keys(&cluster, "n1").await, 10);
    let logs = cluster.logs("n1");
    assert!([&*last, "DAMAGED", "entries are lost"].iter().all(|p| logs.contains(p)), "{logs}");
}

#[tokio::test(flavor = "multi_thread")]
async fn keeps_or_recreates_ca() {
    let mut cluster = ProcessCluster::empty();
    cluster.start("n1", &["--init"]);
    cluster.wait_until_ready("n1");
    join_with_token(&mut cluster, "n2", "n1");
    put_keys(&cluster, "n1", 0..5).await;
    let authority = |cluster: &ProcessCluster, name| {
        fs::read_to_string(cluster.data_dir(name).join("authority.pem")).expect("read CA")
    };
    let first = authority(&cluster, "n1");
    cluster.kill("n1");
    cluster.fail_to_start("n1", &[FORCE]).expect_stderr("SYN-0016");
    cluster.kill("n2");

    for (survivor, joiner, message) in
        [("n1", "n3", "same authority"), ("n2", "n4", "NEW AUTHORITY")]
    {
        cluster.start(survivor, &[FORCE]);
        cluster.wait_until_ready(survivor);
        assert!(cluster.logs(survivor).contains(message), "{}", cluster.logs(survivor));
        assert_eq!(authority(&cluster, survivor) == first, survivor == "n1");
        join_with_token(&mut cluster, joiner, survivor);
        assert_eq!(count_keys(&cluster, joiner).await, 5);
    }
}

/// `--force-new-cluster` swaps in the new store with several renames. This simulates a crash after
/// each one, and checks that a start without the flag finishes the swap.
#[tokio::test(flavor = "multi_thread")]
async fn completes_after_crash() {
    let mut cluster = ProcessCluster::empty();
    cluster.start("n1", &["--init"]);
    cluster.wait_until_ready("n1");
    put_keys(&cluster, "n1", 0..5).await;
    cluster.kill("n1");
    let dir = cluster.data_dir("n1");
    fs::create_dir_all(dir.join("forcing.draft/store")).expect("a directory");
    fs::write(dir.join("forcing.draft/store/half"), "written").expect("a file");
    cluster.start("n1", &[FORCE]);
    cluster.wait_until_ready("n1");
    let (forced_cluster_id, old_dir, staging_dir) =
        (cluster_id(&cluster, "n1"), old_store_dir(&cluster, "n1"), dir.join("forcing"));
    let renames = ["authority.pem", "member.pem", "store"].map(|name| {
        [(dir.join(name), old_dir.join(name)), (staging_dir.join(name), dir.join(name))]
    });
    let renames = renames.as_flattened();
    for done in 0..=renames.len() {
        cluster.kill("n1");
        fs::create_dir(&staging_dir).expect("recreate staging dir");
        for (from, to) in renames[done..].iter().rev() {
            fs::rename(to, from).expect("undo rename");
        }
        cluster.start("n1", &[]);
        cluster.wait_until_ready("n1");
        assert_eq!(cluster_id(&cluster, "n1"), forced_cluster_id, "after {done} renames");
        assert_eq!(count_keys(&cluster, "n1").await, 5);
    }
}
