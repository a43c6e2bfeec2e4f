//! Tests members whose data directories are stale copies, moved, cloned or corrupt.
//!
//! A member that runs from an old copy has forgotten writes that it acknowledged. Two files detect
//! this: the directory's fingerprint (`birthmark`) shows that it was copied, and each peer saves
//! the progress that it has seen from the others (`notes`).

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::advice::assert_advice;
use crate::operating::wait_for_finding;
use crate::process_cluster::{FailoverClient, ProcessCluster};

const WAITING_CODE: &str = "[SYN-0018]";
const ROLLBACK_MESSAGE: &str = "has gone back in time";

pub(crate) fn copy_dir(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").args([from, to]).status().expect("run cp");
    assert!(copied.success());
}

/// Replaces a stopped member's data directory with a copy of `source`.
fn restore_dir(cluster: &ProcessCluster, name: &str, source: &Path) {
    let before = cluster.path(&format!("{name}-before"));
    fs::rename(cluster.data_dir(name), before).expect("move data dir aside");
    copy_dir(source, &cluster.data_dir(name));
}

/// Makes a restored directory look like a disk image. It puts back the original fingerprint file,
/// so that the member cannot detect that it runs from a copy.
fn keep_fingerprint(cluster: &ProcessCluster, name: &str) {
    let fingerprint = |name: &str| cluster.path(name).join("store/birthmark");
    fs::rename(fingerprint(&format!("{name}-before")), fingerprint(name)).expect("rename path");
}

/// Simulates moving a stopped member's directory to another disk.
fn move_directory(cluster: &ProcessCluster, name: &str) {
    restore_dir(cluster, name, &cluster.path(&format!("{name}-before")));
}

fn id(cluster: &ProcessCluster, name: &str) -> String {
    let status = cluster.eventually(name, "the member responds", || cluster.status(name));
    status["id"].as_str().expect("an id").to_owned()
}

async fn write(cluster: &ProcessCluster, name: &str, keys: usize) {
    let mut client = FailoverClient::new(&[cluster.client_url(name)]);
    for number in 0..keys {
        client.put(&format!("key-{number}"), "value").await;
    }
}

async fn count_keys(cluster: &ProcessCluster, name: &str) -> usize {
    let mut client = FailoverClient::new(&[cluster.client_url(name)]);
    client.put("other", "value").await;
    client.values("key-").await.len()
}

/// Returns a cluster in which n1 and n2 run and have acknowledged 20 keys. The stopped n3 lacks the
/// keys, and so does the directory `old`, a copy of n2.
async fn cluster_with_stale_copy() -> ProcessCluster {
    let mut cluster = ProcessCluster::new(3);
    cluster.converge();
    cluster.stop("n2");
    copy_dir(&cluster.data_dir("n2"), &cluster.path("old"));
    cluster.start("n2", &[]);
    cluster.stop("n3");
    write(&cluster, "n1", 20).await;
    cluster
}

fn replace_member(cluster: &mut ProcessCluster, name: &str) {
    assert_advice("SYN-0017", &["synod member remove NAME", "--join"]);
    cluster.eventually("n1", "the removal succeeds", || {
        cluster.synod("n1", &["member", "remove", name]).0.status.success().then_some(())
    });
    fs::remove_dir_all(cluster.data_dir(name)).expect("remove data dir");
    cluster.start(name, &["--join", &cluster.peer_url("n1")]);
    cluster.wait_until_ready(name);
}

/// Writes until `name` has saved peer progress (the `notes` file) that covers all earlier writes.
async fn write_until_progress_saved(cluster: &ProcessCluster, name: &str) {
    let progress_file = cluster.data_dir(name).join("store/notes");
    // Progress is saved periodically, so only the second change from now is certain to be newer.
    for _ in 0..2 {
        let before = fs::read(&progress_file).ok();
        FailoverClient::new(&[cluster.client_url(name)]).put("other", "value").await;
        // If the file is missing, continue, so that the test fails on the lost data instead.
        let has_changed =
            || (before.is_none() || fs::read(&progress_file).ok() != before).then_some(());
        cluster.eventually(name, "peer progress is saved", has_changed);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stale_copy_waits_for_all_voters_and_is_rejected() {
    let mut cluster = cluster_with_stale_copy().await;
    let (n1_id, n2_id) = (id(&cluster, "n1"), id(&cluster, "n2"));
    write_until_progress_saved(&cluster, "n1").await;
    cluster.kill("n1");
    cluster.kill("n2");
    restore_dir(&cluster, "n2", &cluster.path("old"));
    cluster.start("n2", &[]);
    cluster.start("n3", &[]);
    // Wait until n2 waits only for n1. By then it is in contact with n3, and the two could have
    // elected a leader.
    cluster.wait_for_log("n2", &format!("{WAITING_CODE} waits_for=\"{n1_id}\""));
    for name in ["n2", "n3"] {
        assert!(cluster.status(name).expect("the member responds")["leader"].is_null(), "{name}");
    }
    wait_for_finding(&cluster, "n3", ["copies", "warning", "until it has been in contact with n1"]);
    cluster.start("n1", &[]);
    cluster
        .wait_for_log("n2", &format!("the store has stopped: member {n2_id} {ROLLBACK_MESSAGE}"));
    cluster.wait_for_log("n1", &format!("member {n2_id} {ROLLBACK_MESSAGE}"));
    cluster.kill("n2");
    cluster.fail_to_start("n2", &["--moved"]).expect_stderr("was lost or replaced");
    let doctor = cluster.synod("n1", &["doctor", cluster.data_dir("n2").to_str().expect("text")]);
    assert!(doctor.stdout().contains("cannot start from this directory"), "{}", doctor.stdout());
    assert!(
        doctor.stdout().contains("old copy") && doctor.stdout().contains("aside"),
        "{}",
        doctor.stdout()
    );
    wait_for_finding(&cluster, "n1", ["quorum", "warning", "n2 was refused as an old copy"]);
    replace_member(&mut cluster, "n2");
    assert_eq!(count_keys(&cluster, "n2").await, 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn stale_image_is_rejected_by_relayed_progress() {
    let mut cluster = cluster_with_stale_copy().await;
    cluster.stop("n2");
    let progress_file = cluster.data_dir("n3").join("store/notes");
    let before = fs::read(&progress_file).ok();
    cluster.start("n3", &[]);
    assert_eq!(count_keys(&cluster, "n3").await, 20);
    cluster.stop("n3");
    cluster.stop("n1");
    assert_ne!(fs::read(&progress_file).ok(), before);
    restore_dir(&cluster, "n2", &cluster.path("old"));
    keep_fingerprint(&cluster, "n2");
    cluster.start("n3", &[]);
    cluster.start("n2", &[]);
    cluster.wait_for_log("n2", ROLLBACK_MESSAGE);
    assert!(!cluster.logs("n2").contains(WAITING_CODE));
}

/// A crash can lose the last second of saved peer progress, so a stale copy may go undetected. This
/// test deletes all of it.
#[tokio::test(flavor = "multi_thread")]
async fn undetected_stale_copy_elects_only_up_to_date_member() {
    let mut cluster = cluster_with_stale_copy().await;
    cluster.kill("n1");
    cluster.kill("n2");
    fs::remove_file(cluster.data_dir("n1").join("store/notes")).unwrap_or_default();
    restore_dir(&cluster, "n2", &cluster.path("old"));
    cluster.start("n2", &[]);
    cluster.start("n3", &[]);
    // n1 reports its log position, but its long election timeout keeps it from campaigning first.
    cluster.start_as_etcd("n1", &["n1", "n2", "n3"], &["--election-timeout", "4000"]);
    assert_eq!(count_keys(&cluster, "n3").await, 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn moved_directory_resumes_after_reports_or_flag() {
    assert_advice("SYN-0018", &["start those voters", "--moved"]);
    let mut cluster = ProcessCluster::new(3);
    write(&cluster, "n1", 5).await;
    for name in cluster.names() {
        cluster.stop(&name);
    }
    for name in ["n1", "n2", "n3"] {
        move_directory(&cluster, name);
    }
    cluster.start("n1", &[]);
    cluster.wait_for_log("n1", WAITING_CODE);
    cluster.stop("n1");
    cluster.start("n1", &["--moved"]);
    cluster.start_as_etcd("n2", &["n1", "n2", "n3"], &["--moved"]);
    assert_eq!(count_keys(&cluster, "n1").await, 5);
    cluster.start("n3", &[]);
    assert_eq!(count_keys(&cluster, "n3").await, 5);
    cluster.wait_for_log("n3", "the member takes part");
    // The moved directories no longer count as copies, so a quorum starts without waiting for all
    // voters.
    cluster.converge();
    for name in cluster.names() {
        cluster.stop(&name);
    }
    cluster.start("n1", &[]);
    cluster.start("n3", &[]);
    assert_eq!(count_keys(&cluster, "n3").await, 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn sole_voter_runs_from_copy() {
    let mut cluster = ProcessCluster::new(1);
    write(&cluster, "n1", 5).await;
    cluster.stop("n1");
    move_directory(&cluster, "n1");
    cluster.start("n1", &[]);
    assert_eq!(count_keys(&cluster, "n1").await, 5);
}

/// The copy becomes leader immediately, in a later term than the others have recorded.
#[tokio::test(flavor = "multi_thread")]
async fn rejects_copy_from_before_others_joined() {
    // Each case: whether the copy is a disk image, and the number of writes while the others are
    // down.
    for (is_image, written) in [(true, 0), (false, 60)] {
        let mut cluster = ProcessCluster::new(1);
        cluster.stop("n1");
        copy_dir(&cluster.data_dir("n1"), &cluster.path("old"));
        cluster.start("n1", &[]);
        for name in ["n2", "n3"] {
            cluster.join(name, "n1");
        }
        write(&cluster, "n1", 20).await;
        for name in ["n1", "n2", "n3"] {
            cluster.stop(name);
        }
        restore_dir(&cluster, "n1", &cluster.path("old"));
        if is_image {
            keep_fingerprint(&cluster, "n1");
        }
        cluster.start("n1", &[]);
        write(&cluster, "n1", written).await;
        cluster.wait_until_ready("n1");
        cluster.stop("n1");
        for name in ["n1", "n2", "n3"] {
            cluster.start(name, &[]);
        }
        cluster.wait_for_log("n1", "the store has stopped: member");
        assert!(cluster.logs("n1").contains(ROLLBACK_MESSAGE), "{}", cluster.logs("n1"));
        assert_eq!(count_keys(&cluster, "n2").await, 20);
    }
}

/// The copy and its original both elect themselves in the same term.
#[tokio::test(flavor = "multi_thread")]
async fn learner_rejects_only_stale_copy_of_sole_voter() {
    for is_stale in [false, true] {
        let mut cluster = ProcessCluster::new(1);
        cluster
            .synod("n1", &["member", "add", "--learner", &cluster.peer_url("n2")])
            .expect_code(0);
        cluster.start("n2", &["--join", &cluster.peer_url("n1")]);
        cluster.wait_until_ready("n2");
        cluster.stop("n1");
        copy_dir(&cluster.data_dir("n1"), &cluster.path("old"));
        cluster.start("n1", &[]);
        write_until_progress_saved(&cluster, "n2").await;
        for name in ["n2", "n1"] {
            cluster.stop(name);
        }
        restore_dir(&cluster, "n1", &cluster.path(if is_stale { "old" } else { "n1-before" }));
        cluster.start("n1", &[]);
        write(&cluster, "n1", 20).await;
        cluster.kill("n1");
        for name in ["n1", "n2"] {
            cluster.start(name, &[]);
        }
        if is_stale {
            cluster.wait_for_log("n1", ROLLBACK_MESSAGE);
            continue;
        }
        write_until_progress_saved(&cluster, "n2").await;
        cluster.kill("n1");
        cluster.start("n1", &[]);
        assert_eq!(count_keys(&cluster, "n2").await, 20);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn detects_swapped_directories() {
    let mut cluster = ProcessCluster::new(3);
    write(&cluster, "n1", 5).await;
    cluster.converge();
    for is_swapped in [true, false] {
        for name in ["n2", "n3"] {
            cluster.stop(name);
        }
        for (from, to) in [("n2", "aside"), ("n3", "n2"), ("aside", "n3")] {
            fs::rename(cluster.path(from), cluster.path(to)).expect("rename path");
        }
        for name in ["n2", "n3"] {
            cluster.start(name, &[]);
        }
        if is_swapped {
            cluster.wait_for_log("n2", "the address of member n2. If the directories were swapped");
        }
    }
    assert_eq!(count_keys(&cluster, "n2").await, 5);
}

/// n2 and n3 are restored from old images while n1 is down, and then write more than they lost. No
/// batch in n1's log marks its last write as committed.
#[tokio::test(flavor = "multi_thread")]
async fn keeps_and_reports_write_lost_by_majority() {
    let mut cluster = ProcessCluster::new(3);
    let term = |cluster: &ProcessCluster| {
        cluster.status("n1").expect("the member responds")["term"].clone()
    };
    // The images must be from the write's term. Otherwise they may reuse that term, and log
    // positions would not reveal the loss.
    for round in 0.. {
        cluster.synod("n1", &["member", "transfer", "n1"]);
        write(&cluster, "n1", 1).await;
        cluster.converge();
        let before = term(&cluster);
        for name in ["n2", "n3"] {
            let image = cluster.path(&format!("{name}-old"));
            cluster.stop(name);
            fs::remove_dir_all(&image).unwrap_or_default();
            copy_dir(&cluster.data_dir(name), &image);
            // Otherwise the later image's peer progress would expose the earlier image as stale.
            fs::remove_file(image.join("store/notes")).expect("remove peer progress");
            cluster.start(name, &[]);
            cluster.converge();
        }
        FailoverClient::new(&[cluster.client_url("n1")]).put("lost", "value").await;
        if term(&cluster) == before {
            break;
        }
        assert!(round < 5, "the leader keeps changing");
    }
    cluster.kill("n3");
    // Break the quorum first, so that no new leader appends an entry.
    cluster.kill("n2");
    cluster.stop("n1");
    for name in ["n2", "n3"] {
        restore_dir(&cluster, name, &cluster.path(&format!("{name}-old")));
        keep_fingerprint(&cluster, name);
        cluster.start(name, &[]);
    }
    write(&cluster, "n2", 20).await;
    // n1 stops on every start, and is never mistaken for the member that was rolled back.
    for start in 1..=2 {
        cluster.start("n1", &[]);
        let stops = || cluster.logs("n1").matches("This member keeps them").count();
        cluster.eventually("n1", "the member stops", || (stops() >= start).then_some(()));
        cluster.kill("n1");
    }
    assert!(!cluster.logs("n1").contains(ROLLBACK_MESSAGE), "{}", cluster.logs("n1"));
    for name in ["n2", "n3"] {
        cluster.stop(name);
    }
    cluster.start("n1", &["--force-new-cluster"]);
    cluster.wait_until_ready("n1");
    assert_eq!(FailoverClient::new(&[cluster.client_url("n1")]).values("lost").await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn moved_directory_does_not_wait_for_removed_voter() {
    let mut cluster = ProcessCluster::new(5);
    write(&cluster, "n1", 5).await;
    cluster.stop("n2");
    move_directory(&cluster, "n2");
    cluster.eventually("n1", "the removal succeeds", || {
        cluster.synod("n1", &["member", "remove", "n5"]).0.status.success().then_some(())
    });
    cluster.wait_for_log("n5", "was removed from the cluster");
    // Move all directories, so that no leader exists to replicate the removal to n2.
    write_until_progress_saved(&cluster, "n1").await;
    for name in ["n1", "n3", "n4"] {
        cluster.stop(name);
        move_directory(&cluster, name);
    }
    for name in ["n1", "n2", "n3", "n4"] {
        cluster.start(name, &[]);
    }
    assert_eq!(count_keys(&cluster, "n2").await, 5);
}

/// There is no leader, so neither the clone nor the original gets ahead.
#[tokio::test(flavor = "multi_thread")]
async fn rejects_cloned_member() {
    let mut cluster = ProcessCluster::new(5);
    let n2_id = id(&cluster, "n2");
    for name in ["n3", "n4", "n5", "n2"] {
        cluster.stop(name);
    }
    copy_dir(&cluster.data_dir("n2"), &cluster.data_dir("n6"));
    cluster.start("n6", &[]);
    cluster.wait_for_log("n6", "connected to the peer");
    cluster.start("n2", &[]);
    cluster.wait_for_log("n6", &format!("the store has stopped: member {n2_id} runs twice"));
    cluster.wait_for_log("n1", &format!("member {n2_id} runs twice"));
    assert_eq!(
        cluster.status("n1").expect("the member responds")["twice"],
        serde_json::json!([n2_id])
    );
    let doctor = cluster.synod("n1", &["doctor"]).stdout();
    assert!(doctor.contains("is running twice"), "{doctor}");
    cluster.kill("n6");
    // The quorum needs n2.
    cluster.start("n3", &[]);
    assert_eq!(count_keys(&cluster, "n2").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn crashes_under_load_cause_no_false_rejection() {
    let mut cluster = ProcessCluster::new(3);
    let urls: Vec<String> = cluster.names().iter().map(|name| cluster.client_url(name)).collect();
    let load = tokio::spawn(async move {
        let mut client = FailoverClient::new(&urls);
        loop {
            client.put("load", "value").await;
        }
    });
    for round in 1..=6 {
        let victims = if round % 3 == 0 { cluster.names() } else { vec![cluster.leader()] };
        victims.iter().for_each(|name| cluster.kill(name));
        victims.iter().for_each(|name| cluster.start(name, &[]));
        for name in &victims {
            write(&cluster, name, 10).await;
        }
    }
    load.abort();
    for name in cluster.names() {
        let logs = cluster.logs(&name);
        assert!(!logs.contains("SYN-0017") && !logs.contains(WAITING_CODE), "{logs}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replaces_corrupt_member() {
    let mut cluster = ProcessCluster::new(3);
    write(&cluster, "n1", 5).await;
    cluster.stop("n2");
    let format = cluster.data_dir("n2").join("store").join(synod_wal::FileName::Format.to_string());
    fs::write(format, "rot").expect("corrupt store");
    let refused = cluster.fail_to_start("n2", &[]);
    for needle in ["[SYN-0004]", "`synod member remove`", "never put an old copy"] {
        refused.expect_stderr(needle);
    }
    assert_advice("SYN-0004", &["synod member remove NAME", "--join"]);
    replace_member(&mut cluster, "n2");
    assert_eq!(count_keys(&cluster, "n2").await, 5);
}
