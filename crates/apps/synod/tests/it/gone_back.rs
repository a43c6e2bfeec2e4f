//! Members whose directories are old copies, moved, cloned or damaged.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::advice::follows;
use crate::fleet::{Etcd, Fleet};
use crate::operating::wait_for_finding;

const WAITS: &str = "[SYN-0018]";
const GONE_BACK: &str = "has gone back in time";

pub(crate) fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").args([from, to]).status().expect("cp is there");
    assert!(copied.success());
}

/// Puts a copy in the place of a stopped member's directory.
fn put_back(fleet: &Fleet, name: &str, copied: &Path) {
    let before = fleet.path(&format!("{name}-before"));
    fs::rename(fleet.data_dir(name), before).expect("it is moved away");
    copy(copied, &fleet.data_dir(name));
}

/// Makes a disk image of what was put back: the file that tells a copy is as it was.
fn keep_birthmark(fleet: &Fleet, name: &str) {
    let mark = |name: &str| fleet.path(name).join("store/birthmark");
    fs::rename(mark(&format!("{name}-before")), mark(name)).expect("it is moved");
}

/// Moves a stopped member's directory as to another disk.
fn move_directory(fleet: &Fleet, name: &str) {
    put_back(fleet, name, &fleet.path(&format!("{name}-before")));
}

fn id(fleet: &Fleet, name: &str) -> String {
    let status = fleet.eventually(name, "it answers", || fleet.status(name));
    status["id"].as_str().expect("an id").to_owned()
}

async fn write(fleet: &Fleet, name: &str, keys: usize) {
    let mut client = Etcd::new(&[fleet.client_url(name)]);
    for number in 0..keys {
        client.put(&format!("key-{number}"), "value").await;
    }
}

async fn count_keys(fleet: &Fleet, name: &str) -> usize {
    let mut client = Etcd::new(&[fleet.client_url(name)]);
    client.put("other", "value").await;
    client.values("key-").await.len()
}

/// n1 and n2 run, and have acknowledged 20 keys. The stopped n3 lacks them, and so does `old`, a copy of n2.
async fn fleet_with_an_old_copy() -> Fleet {
    let mut fleet = Fleet::new(3);
    fleet.converge();
    fleet.stop("n2");
    copy(&fleet.data_dir("n2"), &fleet.path("old"));
    fleet.start("n2", &[]);
    fleet.stop("n3");
    write(&fleet, "n1", 20).await;
    fleet
}

fn replace(fleet: &mut Fleet, name: &str) {
    follows("SYN-0017", &["synod member remove NAME", "--join"]);
    fleet.eventually("n1", "the removal is taken", || {
        fleet.synod("n1", &["member", "remove", name]).0.status.success().then_some(())
    });
    fs::remove_dir_all(fleet.data_dir(name)).expect("it is emptied");
    fleet.start(name, &["--join", &fleet.peer_url("n1")]);
    fleet.wait_until_ready(name);
}

/// Writes until `name` has written notes down that are newer than all writes before.
async fn write_until_noted(fleet: &Fleet, name: &str) {
    let notes = fleet.data_dir(name).join("store/notes");
    // Notes are written in turns, so only the second change from here on is certain to be newer.
    for _ in 0..2 {
        let before = fs::read(&notes).ok();
        Etcd::new(&[fleet.client_url(name)]).put("other", "value").await;
        // Without notes the test goes on, and fails at what is lost.
        let has_changed = || (before.is_none() || fs::read(&notes).ok() != before).then_some(());
        fleet.eventually(name, "it takes notes", has_changed);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_copy_waits_for_who_remembers_and_is_refused() {
    let mut fleet = fleet_with_an_old_copy().await;
    let (first, second) = (id(&fleet, "n1"), id(&fleet, "n2"));
    write_until_noted(&fleet, "n1").await;
    fleet.kill("n1");
    fleet.kill("n2");
    put_back(&fleet, "n2", &fleet.path("old"));
    fleet.start("n2", &[]);
    fleet.start("n3", &[]);
    // By the second reminder n3 has told, and the two would have elected a leader.
    fleet.wait_until_told("n2", &format!("{WAITS} waits_for=\"{first}\""));
    for name in ["n2", "n3"] {
        assert!(fleet.status(name).expect("it answers")["leader"].is_null(), "{name}");
    }
    wait_for_finding(&fleet, "n3", ["copies", "warning", "until it has heard from n1"]);
    fleet.start("n1", &[]);
    fleet.wait_until_told("n2", &format!("the store has stopped: member {second} {GONE_BACK}"));
    fleet.wait_until_told("n1", &format!("member {second} {GONE_BACK}"));
    fleet.kill("n2");
    fleet.fail_to_start("n2", &["--moved"]).expect_stderr("was lost or replaced");
    let doctor = fleet.synod("n1", &["doctor", fleet.data_dir("n2").to_str().expect("text")]);
    assert!(doctor.stdout().contains("does not start from here"), "{}", doctor.stdout());
    assert!(
        doctor.stdout().contains("old copy") && doctor.stdout().contains("aside"),
        "{}",
        doctor.stdout()
    );
    wait_for_finding(&fleet, "n1", ["quorum", "warning", "n2 was refused as an old copy"]);
    replace(&mut fleet, "n2");
    assert_eq!(count_keys(&fleet, "n2").await, 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_image_is_refused_by_a_member_that_only_heard_of_the_writes() {
    let mut fleet = fleet_with_an_old_copy().await;
    fleet.stop("n2");
    let notes = fleet.data_dir("n3").join("store/notes");
    let before = fs::read(&notes).ok();
    fleet.start("n3", &[]);
    assert_eq!(count_keys(&fleet, "n3").await, 20);
    fleet.stop("n3");
    fleet.stop("n1");
    assert_ne!(fs::read(&notes).ok(), before);
    put_back(&fleet, "n2", &fleet.path("old"));
    keep_birthmark(&fleet, "n2");
    fleet.start("n3", &[]);
    fleet.start("n2", &[]);
    fleet.wait_until_told("n2", GONE_BACK);
    assert!(!fleet.told("n2").contains(WAITS));
}

/// The notes of the last second may be missing. Here all are.
#[tokio::test(flavor = "multi_thread")]
async fn an_old_copy_that_nobody_remembers_elects_only_who_has_the_writes() {
    let mut fleet = fleet_with_an_old_copy().await;
    fleet.kill("n1");
    fleet.kill("n2");
    fs::remove_file(fleet.data_dir("n1").join("store/notes")).unwrap_or_default();
    put_back(&fleet, "n2", &fleet.path("old"));
    fleet.start("n2", &[]);
    fleet.start("n3", &[]);
    // It tells what it has, and is in no hurry to campaign.
    fleet.start_as_etcd("n1", &["n1", "n2", "n3"], &["--election-timeout", "4000"]);
    assert_eq!(count_keys(&fleet, "n3").await, 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_directory_goes_on_when_all_have_told_or_the_operator_vouches() {
    follows("SYN-0018", &["start those voters", "--moved"]);
    let mut fleet = Fleet::new(3);
    write(&fleet, "n1", 5).await;
    for name in fleet.names() {
        fleet.stop(&name);
    }
    for name in ["n1", "n2", "n3"] {
        move_directory(&fleet, name);
    }
    fleet.start("n1", &[]);
    fleet.wait_until_told("n1", WAITS);
    fleet.stop("n1");
    fleet.start("n1", &["--moved"]);
    fleet.start_as_etcd("n2", &["n1", "n2", "n3"], &["--moved"]);
    assert_eq!(count_keys(&fleet, "n1").await, 5);
    fleet.start("n3", &[]);
    assert_eq!(count_keys(&fleet, "n3").await, 5);
    fleet.wait_until_told("n3", "the member takes part");
    // Each directory is the original from now on.
    fleet.converge();
    for name in fleet.names() {
        fleet.stop(&name);
    }
    fleet.start("n1", &[]);
    fleet.start("n3", &[]);
    assert_eq!(count_keys(&fleet, "n3").await, 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sole_voter_runs_from_a_copy() {
    let mut fleet = Fleet::new(1);
    write(&fleet, "n1", 5).await;
    fleet.stop("n1");
    move_directory(&fleet, "n1");
    fleet.start("n1", &[]);
    assert_eq!(count_keys(&fleet, "n1").await, 5);
}

/// The copy leads at once, in a later term than the others remember.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_the_first_member_from_before_others_joined_is_refused() {
    // Whether it is an image, and how much it writes while the others are away.
    for (is_image, written) in [(true, 0), (false, 60)] {
        let mut fleet = Fleet::new(1);
        fleet.stop("n1");
        copy(&fleet.data_dir("n1"), &fleet.path("old"));
        fleet.start("n1", &[]);
        for name in ["n2", "n3"] {
            fleet.join(name, "n1");
        }
        write(&fleet, "n1", 20).await;
        for name in ["n1", "n2", "n3"] {
            fleet.stop(name);
        }
        put_back(&fleet, "n1", &fleet.path("old"));
        if is_image {
            keep_birthmark(&fleet, "n1");
        }
        fleet.start("n1", &[]);
        write(&fleet, "n1", written).await;
        fleet.wait_until_ready("n1");
        fleet.stop("n1");
        for name in ["n1", "n2", "n3"] {
            fleet.start(name, &[]);
        }
        fleet.wait_until_told("n1", "the store has stopped: member");
        assert!(fleet.told("n1").contains(GONE_BACK), "{}", fleet.told("n1"));
        assert_eq!(count_keys(&fleet, "n2").await, 20);
    }
}

/// The copy and its original both elect themselves in the same term.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_sole_voter_is_refused_by_its_learner_only_if_it_is_old() {
    for is_old in [false, true] {
        let mut fleet = Fleet::new(1);
        fleet.synod("n1", &["member", "add", "--learner", &fleet.peer_url("n2")]).expect_code(0);
        fleet.start("n2", &["--join", &fleet.peer_url("n1")]);
        fleet.wait_until_ready("n2");
        fleet.stop("n1");
        copy(&fleet.data_dir("n1"), &fleet.path("old"));
        fleet.start("n1", &[]);
        write_until_noted(&fleet, "n2").await;
        for name in ["n2", "n1"] {
            fleet.stop(name);
        }
        put_back(&fleet, "n1", &fleet.path(if is_old { "old" } else { "n1-before" }));
        fleet.start("n1", &[]);
        write(&fleet, "n1", 20).await;
        fleet.kill("n1");
        for name in ["n1", "n2"] {
            fleet.start(name, &[]);
        }
        if is_old {
            fleet.wait_until_told("n1", GONE_BACK);
            continue;
        }
        write_until_noted(&fleet, "n2").await;
        fleet.kill("n1");
        fleet.start("n1", &[]);
        assert_eq!(count_keys(&fleet, "n2").await, 20);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn exchanged_directories_are_named_and_work_when_exchanged_back() {
    let mut fleet = Fleet::new(3);
    write(&fleet, "n1", 5).await;
    fleet.converge();
    for is_exchanged in [true, false] {
        for name in ["n2", "n3"] {
            fleet.stop(name);
        }
        for (from, to) in [("n2", "aside"), ("n3", "n2"), ("aside", "n3")] {
            fs::rename(fleet.path(from), fleet.path(to)).expect("it is moved");
        }
        for name in ["n2", "n3"] {
            fleet.start(name, &[]);
        }
        if is_exchanged {
            fleet.wait_until_told(
                "n2",
                "the address of member n2. If the directories were exchanged",
            );
        }
    }
    assert_eq!(count_keys(&fleet, "n2").await, 5);
}

/// n2 and n3 get old images back while n1 is away, and write more than they have lost. No batch of n1's log tells that
/// its last write is committed.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_keeps_and_names_a_last_write_that_the_others_have_lost() {
    let mut fleet = Fleet::new(3);
    let term = |fleet: &Fleet| fleet.status("n1").expect("it answers")["term"].clone();
    // The images must be of the write's term. Otherwise they may use that term again, and no position tells.
    for round in 0.. {
        fleet.synod("n1", &["member", "transfer", "n1"]);
        write(&fleet, "n1", 1).await;
        fleet.converge();
        let before = term(&fleet);
        for name in ["n2", "n3"] {
            let image = fleet.path(&format!("{name}-old"));
            fleet.stop(name);
            fs::remove_dir_all(&image).unwrap_or_default();
            copy(&fleet.data_dir(name), &image);
            // The later image would remember more of the earlier one.
            fs::remove_file(image.join("store/notes")).expect("it has notes");
            fleet.start(name, &[]);
            fleet.converge();
        }
        Etcd::new(&[fleet.client_url("n1")]).put("lost", "value").await;
        if term(&fleet) == before {
            break;
        }
        assert!(round < 5, "the leader does not stay");
    }
    fleet.kill("n3");
    // Without a quorum no leader is elected, which would append.
    fleet.kill("n2");
    fleet.stop("n1");
    for name in ["n2", "n3"] {
        put_back(&fleet, name, &fleet.path(&format!("{name}-old")));
        keep_birthmark(&fleet, name);
        fleet.start(name, &[]);
    }
    write(&fleet, "n2", 20).await;
    // It stops as often as it is started, and is never taken for the one that went back.
    for start in 1..=2 {
        fleet.start("n1", &[]);
        let stops = || fleet.told("n1").matches("This member keeps them").count();
        fleet.eventually("n1", "it stops", || (stops() >= start).then_some(()));
        fleet.kill("n1");
    }
    assert!(!fleet.told("n1").contains(GONE_BACK), "{}", fleet.told("n1"));
    for name in ["n2", "n3"] {
        fleet.stop(name);
    }
    fleet.start("n1", &["--force-new-cluster"]);
    fleet.wait_until_ready("n1");
    assert_eq!(Etcd::new(&[fleet.client_url("n1")]).values("lost").await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_directory_waits_for_no_voter_that_was_removed_meanwhile() {
    let mut fleet = Fleet::new(5);
    write(&fleet, "n1", 5).await;
    fleet.stop("n2");
    move_directory(&fleet, "n2");
    fleet.eventually("n1", "the removal is taken", || {
        fleet.synod("n1", &["member", "remove", "n5"]).0.status.success().then_some(())
    });
    fleet.wait_until_told("n5", "was removed from the cluster");
    // No leader tells anybody of the removal again.
    write_until_noted(&fleet, "n1").await;
    for name in ["n1", "n3", "n4"] {
        fleet.stop(name);
        move_directory(&fleet, name);
    }
    for name in ["n1", "n2", "n3", "n4"] {
        fleet.start(name, &[]);
    }
    assert_eq!(count_keys(&fleet, "n2").await, 5);
}

/// No leader is up, so neither twin gets ahead of the other.
#[tokio::test(flavor = "multi_thread")]
async fn a_clone_is_named_and_refused() {
    let mut fleet = Fleet::new(5);
    let second = id(&fleet, "n2");
    for name in ["n3", "n4", "n5", "n2"] {
        fleet.stop(name);
    }
    copy(&fleet.data_dir("n2"), &fleet.data_dir("n6"));
    fleet.start("n6", &[]);
    fleet.wait_until_told("n6", "connected to the peer");
    fleet.start("n2", &[]);
    fleet.wait_until_told("n6", &format!("the store has stopped: member {second} runs twice"));
    fleet.wait_until_told("n1", &format!("member {second} runs twice"));
    assert_eq!(fleet.status("n1").expect("it answers")["twice"], serde_json::json!([second]));
    let doctor = fleet.synod("n1", &["doctor"]).stdout();
    assert!(doctor.contains("is there twice"), "{doctor}");
    fleet.kill("n6");
    // The quorum needs n2.
    fleet.start("n3", &[]);
    assert_eq!(count_keys(&fleet, "n2").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_are_killed_under_load_refuse_nobody() {
    let mut fleet = Fleet::new(3);
    let urls: Vec<String> = fleet.names().iter().map(|name| fleet.client_url(name)).collect();
    let load = tokio::spawn(async move {
        let mut client = Etcd::new(&urls);
        loop {
            client.put("load", "value").await;
        }
    });
    for round in 1..=6 {
        let victims = if round % 3 == 0 { fleet.names() } else { vec![fleet.leader()] };
        victims.iter().for_each(|name| fleet.kill(name));
        victims.iter().for_each(|name| fleet.start(name, &[]));
        for name in &victims {
            write(&fleet, name, 10).await;
        }
    }
    load.abort();
    for name in fleet.names() {
        let told = fleet.told(&name);
        assert!(!told.contains("SYN-0017") && !told.contains(WAITS), "{told}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_member_is_replaced_as_its_error_advises() {
    let mut fleet = Fleet::new(3);
    write(&fleet, "n1", 5).await;
    fleet.stop("n2");
    let format = fleet.data_dir("n2").join("store").join(synod_wal::FileName::Format.to_string());
    fs::write(format, "rot").expect("it is damaged");
    let refused = fleet.fail_to_start("n2", &[]);
    for part in ["[SYN-0004]", "`synod member remove`", "never put an old copy"] {
        refused.expect_stderr(part);
    }
    follows("SYN-0004", &["synod member remove NAME", "--join"]);
    replace(&mut fleet, "n2");
    assert_eq!(count_keys(&fleet, "n2").await, 5);
}
