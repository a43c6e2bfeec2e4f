//! Most members are lost for good, and one directory begins a new cluster.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::advice::follows;
use crate::fleet::{Etcd, Fleet};
use crate::gone_back::copy;
use crate::operating::wait_for_finding;

const FORCE: &str = "--force-new-cluster";

pub(crate) fn text(path: &Path) -> &str {
    path.to_str().expect("temporary paths are text")
}

pub(crate) async fn put_keys(fleet: &Fleet, name: &str, numbers: std::ops::Range<usize>) {
    let mut client = Etcd::new(&[fleet.client_url(name)]);
    for number in numbers {
        client.put(&format!("key-{number:03}"), "value").await;
    }
}

pub(crate) async fn count_keys(fleet: &Fleet, name: &str) -> usize {
    Etcd::new(&[fleet.client_url(name)]).values("key-").await.len()
}

/// Three members with 20 keys in a snapshot and 20 more in the log. All are killed, and only n1's directory is left.
pub(crate) async fn with_one_survivor() -> Fleet {
    let mut fleet = Fleet::new(3);
    put_keys(&fleet, "n1", 0..20).await;
    fleet.synod("n1", &["snapshot", "save", text(&fleet.path("early"))]).expect_code(0);
    put_keys(&fleet, "n1", 20..40).await;
    fleet.converge();
    lose_all_but(&mut fleet, "n1");
    fleet
}

fn lose_all_but(fleet: &mut Fleet, survivor: &str) {
    for name in fleet.names() {
        fleet.kill(&name);
        if name != survivor {
            fs::remove_dir_all(fleet.data_dir(&name)).expect("it is lost");
        }
    }
}

pub(crate) fn member_names(fleet: &Fleet, name: &str) -> Vec<String> {
    let listed = fleet.synod(name, &["member", "list", "--output", "json"]);
    let listing: Value = serde_json::from_str(&listed.stdout()).expect("JSON");
    let members = listing["members"].as_array().expect("a list").iter();
    let mut names: Vec<String> =
        members.map(|member| member["name"].as_str().expect("a name").to_owned()).collect();
    names.sort();
    names
}

/// Starts `name` with a token of the member `at`, and waits until it votes.
pub(crate) fn join_with_token(fleet: &mut Fleet, name: &str, at: &str) {
    let invited = fleet.synod(at, &["member", "invite"]);
    invited.expect_code(0);
    fleet.start(name, &["--join", &fleet.peer_url(at), "--token", invited.stdout().trim()]);
    fleet.wait_until_ready(name);
    fleet.eventually(name, "it votes", || {
        fleet.status(name).filter(|status| status["is_learner"] == false).map(drop)
    });
}

fn cluster_id(fleet: &Fleet, name: &str) -> String {
    fleet.status(name).expect("it answers")["cluster_id"].as_str().expect("an id").to_owned()
}

fn kept(fleet: &Fleet, name: &str) -> PathBuf {
    fleet.data_dir(name).join(format!("before-{}", cluster_id(fleet, name)))
}

/// As the doctor prints it: `(term 2, index 51)`.
fn position(fleet: &Fleet, directory: &Path) -> String {
    let found = fleet.synod("n1", &["doctor", text(directory)]).stdout();
    let (_, rest) = found.split_once("the last entry is ").expect(&found);
    rest.split_inclusive(')').next().expect("a position").to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn one_directory_begins_a_new_cluster_once() {
    let mut fleet = with_one_survivor().await;
    let last = position(&fleet, &fleet.data_dir("n1"));
    fleet.start("n1", &[FORCE]);
    fleet.wait_until_ready("n1");
    assert_eq!(count_keys(&fleet, "n1").await, 40);
    assert_eq!(member_names(&fleet, "n1"), ["n1"]);
    let told = fleet.told("n1");
    let parts = [
        &*format!("{last}, written 20"),
        "uncertain:",
        "later writes",
        "not damaged",
        "41 of etcd",
    ];
    assert!(parts.iter().all(|part| told.contains(part)), "{told}");
    assert_eq!(position(&fleet, &kept(&fleet, "n1")), last, "the old store is kept");
    let backup = fleet.path("backup");
    fleet.synod("n1", &["snapshot", "save", text(&backup)]).expect_code(0);
    let status = fleet.synod("n1", &["snapshot", "status", text(&backup), "--output", "json"]);
    let status: Value = serde_json::from_str(&status.stdout()).expect("JSON");
    assert!(status["keyspaces"][0]["revision"].as_u64() > Some(1 << 40), "{status}");

    // The flag stays in a unit file, and the cluster grows.
    let forced = cluster_id(&fleet, "n1");
    fleet.start("n2", &["--join", &fleet.peer_url("n1")]);
    fleet.wait_until_ready("n2");
    fleet.stop("n1");
    fleet.start("n1", &[FORCE]);
    fleet.wait_until_ready("n1");
    assert_eq!(cluster_id(&fleet, "n1"), forced);
    assert_eq!(member_names(&fleet, "n1"), ["n1", "n2"]);
    assert!(fleet.told("n1").contains("has acted here before"));

    // The log says how to force it again.
    lose_all_but(&mut fleet, "n1");
    fs::remove_file(fleet.data_dir("n1").join("store/forced.txt")).expect("the report is there");
    fleet.start("n1", &[FORCE]);
    fleet.wait_until_ready("n1");
    assert_ne!(cluster_id(&fleet, "n1"), forced);
    assert_eq!(count_keys(&fleet, "n1").await, 40);
}

/// E17, etcd #20071: the old members stayed.
#[tokio::test(flavor = "multi_thread")]
async fn under_the_name_etcd_the_flag_leaves_one_member() {
    let mut fleet = with_one_survivor().await;
    fleet.start_as_etcd("n1", &["n1", "n2", "n3"], &[FORCE]);
    fleet.wait_until_ready("n1");
    assert_eq!(count_keys(&fleet, "n1").await, 40);
    assert_eq!(member_names(&fleet, "n1"), ["n1"]);
}

#[test]
fn it_is_refused_while_a_quorum_answers() {
    follows("SYN-0016", &["without `--force-new-cluster`", "synod member remove NAME"]);
    let mut fleet = Fleet::new(3);
    let old = cluster_id(&fleet, "n1");
    fleet.kill("n1");
    fleet.kill("n3");
    let refused = fleet.fail_to_start("n1", &[FORCE]);
    refused.expect_code(4);
    refused.expect_stderr("SYN-0016");
    refused.expect_stderr(&fleet.peer_url("n2"));
    fleet.start("n1", &[]);
    fleet.wait_until_ready("n1");
    assert_eq!(cluster_id(&fleet, "n1"), old);
    fleet.synod("n1", &["member", "remove", "n3"]).expect_code(0);
}

#[test]
fn both_clusters_say_so_when_an_old_member_comes_back() {
    follows("SYN-0019", &["synod doctor DIR", "store/forced.txt", "--join"]);
    for has_certificates in [false, true] {
        let mut fleet = Fleet::empty();
        let join = |fleet: &mut Fleet, name| match has_certificates {
            true => join_with_token(fleet, name, "n1"),
            false => fleet.join(name, "n1"),
        };
        fleet.start("n1", if has_certificates { &["--init"] } else { &[] });
        fleet.wait_until_ready("n1");
        join(&mut fleet, "n2");
        fleet.kill("n1");
        fleet.kill("n2");
        fleet.start("n1", &[FORCE]);
        fleet.wait_until_ready("n1");
        fleet.start("n2", &[]);
        for (name, part) in [("n1", "another cluster have called"), ("n2", "the address of n1")] {
            fleet.wait_until_told(name, "[SYN-0019]");
            wait_for_finding(&fleet, name, ["clusters", "bad", part]);
        }

        fleet.stop("n2");
        let refused = fleet.fail_to_start("n2", &["--join", &fleet.peer_url("n1")]);
        refused.expect_code(4);
        refused.expect_stderr("move the directory aside");
        assert!(position(&fleet, &fleet.data_dir("n2")).starts_with("(term "));
        assert!(fleet.data_dir("n1").join("store/forced.txt").exists());
        fs::rename(fleet.data_dir("n2"), fleet.path("aside")).expect("it is moved");
        join(&mut fleet, "n2");
        assert_eq!(member_names(&fleet, "n2"), ["n1", "n2"]);
    }
}

/// n1 has missed five writes when it begins the new cluster.
#[tokio::test(flavor = "multi_thread")]
async fn writes_that_the_new_cluster_lacks_are_read_from_a_copy_of_an_old_directory() {
    follows("SYN-0019", &["copy the directory", "--force-new-cluster", "mod_revision"]);
    let mut fleet = Fleet::new(3);
    put_keys(&fleet, "n1", 0..20).await;
    fleet.converge();
    fleet.kill("n1");
    put_keys(&fleet, "n2", 20..25).await;
    fleet.kill("n2");
    fleet.kill("n3");
    fleet.start("n1", &[FORCE]);
    fleet.wait_until_ready("n1");
    assert_eq!(count_keys(&fleet, "n1").await, 20);
    let report =
        fs::read_to_string(fleet.data_dir("n1").join("store/forced.txt")).expect("it is there");
    let (before, _) = report.split_once(" of etcd").expect(&report);
    let revision = before.rsplit(' ').next().and_then(|word| word.parse().ok()).expect(&report);

    copy(&fleet.data_dir("n2"), &fleet.data_dir("n9"));
    fleet.start("n9", &[FORCE]);
    fleet.wait_until_told("n9", "ready to serve");
    let lost = Etcd::new(&[fleet.client_url("n9")]).values_after("key-", revision).await;
    assert!(lost.keys().eq(["key-020", "key-021", "key-022", "key-023", "key-024"]), "{lost:?}");
}

#[test]
fn it_is_refused_without_data_and_under_pbft() {
    let fleet = Fleet::empty();
    let empty = fleet.fail_to_start("n1", &[FORCE]);
    empty.expect_code(3);
    empty.expect_stderr("nothing to begin with");
    fs::create_dir_all(fleet.data_dir("n2").join("pbft")).expect("a directory");
    let pbft = [FORCE, "--consensus", "pbft", "--roster", "roster", "--signing-key", "key"];
    for refused in [fleet.fail_to_start("n2", &[FORCE]), fleet.fail_to_start("n3", &pbft)] {
        refused.expect_code(2);
        refused.expect_stderr("is for Raft stores");
    }
}

/// An ordinary start refuses this directory.
#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_log_is_applied_up_to_the_damage() {
    let mut fleet = Fleet::new(1);
    put_keys(&fleet, "n1", 0..20).await;
    fleet.stop("n1");
    for file in fs::read_dir(fleet.data_dir("n1").join("store")).expect("it is there") {
        let path = file.expect("an entry").path();
        let mut bytes = fs::read(&path).expect("a file");
        let head = &bytes[..bytes.len().min(1 << 20)];
        if let Some(at) = head.windows(7).position(|window| window == b"key-010") {
            bytes[at] ^= 1;
            fs::write(path, bytes).expect("written");
        }
    }
    fleet.fail_to_start("n1", &[]).expect_stderr("SYN-0004");
    let last = position(&fleet, &fleet.data_dir("n1"));
    fleet.start("n1", &[FORCE]);
    fleet.wait_until_ready("n1");
    assert_eq!(count_keys(&fleet, "n1").await, 10);
    let told = fleet.told("n1");
    assert!([&*last, "DAMAGED", "entries are lost"].iter().all(|p| told.contains(p)), "{told}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_with_certificates_keeps_its_authority_or_gets_a_new_one() {
    let mut fleet = Fleet::empty();
    fleet.start("n1", &["--init"]);
    fleet.wait_until_ready("n1");
    join_with_token(&mut fleet, "n2", "n1");
    put_keys(&fleet, "n1", 0..5).await;
    let authority = |fleet: &Fleet, name| {
        fs::read_to_string(fleet.data_dir(name).join("authority.pem")).expect("it is there")
    };
    let first = authority(&fleet, "n1");
    fleet.kill("n1");
    fleet.fail_to_start("n1", &[FORCE]).expect_stderr("SYN-0016");
    fleet.kill("n2");

    for (survivor, joiner, said) in [("n1", "n3", "same authority"), ("n2", "n4", "NEW AUTHORITY")]
    {
        fleet.start(survivor, &[FORCE]);
        fleet.wait_until_ready(survivor);
        assert!(fleet.told(survivor).contains(said), "{}", fleet.told(survivor));
        assert_eq!(authority(&fleet, survivor) == first, survivor == "n1");
        join_with_token(&mut fleet, joiner, survivor);
        assert_eq!(count_keys(&fleet, joiner).await, 5);
    }
}

/// The directory is put back into the state after each rename, and started without the flag.
#[tokio::test(flavor = "multi_thread")]
async fn a_start_completes_what_a_crash_has_interrupted() {
    let mut fleet = Fleet::empty();
    fleet.start("n1", &["--init"]);
    fleet.wait_until_ready("n1");
    put_keys(&fleet, "n1", 0..5).await;
    fleet.kill("n1");
    let dir = fleet.data_dir("n1");
    fs::create_dir_all(dir.join("forcing.draft/store")).expect("a directory");
    fs::write(dir.join("forcing.draft/store/half"), "written").expect("a file");
    fleet.start("n1", &[FORCE]);
    fleet.wait_until_ready("n1");
    let (forced, kept, stage) = (cluster_id(&fleet, "n1"), kept(&fleet, "n1"), dir.join("forcing"));
    let renames = ["authority.pem", "member.pem", "store"]
        .map(|name| [(dir.join(name), kept.join(name)), (stage.join(name), dir.join(name))]);
    let renames = renames.as_flattened();
    for done in 0..=renames.len() {
        fleet.kill("n1");
        fs::create_dir(&stage).expect("the last start has removed it");
        for (from, to) in renames[done..].iter().rev() {
            fs::rename(to, from).expect("it is undone");
        }
        fleet.start("n1", &[]);
        fleet.wait_until_ready("n1");
        assert_eq!(cluster_id(&fleet, "n1"), forced, "after {done} renames");
        assert_eq!(count_keys(&fleet, "n1").await, 5);
    }
}
