//! A cluster that is begun anew from a backup.

use std::process::Command;

use synod_etcd_proto::etcdserverpb::RangeRequest;
use synod_etcd_proto::etcdserverpb::kv_client::KvClient;
use tonic::Code;
use tonic::transport::Endpoint;

use crate::fleet::{Etcd, Fleet};
use crate::home::Home;

/// Makes a cluster with a key, and answers the file with its backup.
async fn saved(fleet: &Fleet) -> String {
    Etcd::new(&[fleet.client_url("n1")]).put("key", &"value".repeat(10_000)).await;
    let file = fleet.path("backup").to_str().expect("temporary paths are text").to_owned();
    let other = fleet.path("backup.part");
    std::fs::write(&other, "another backup").expect("written");
    fleet.synod("n1", &["snapshot", "save", &file]).expect_code(0);
    assert_eq!(std::fs::read(&other).expect("it is still there"), b"another backup");
    file
}

/// The arguments that make n2's directory.
fn restore(fleet: &Fleet, file: &str) -> Vec<String> {
    let dir = fleet.data_dir("n2").to_str().expect("temporary paths are text").to_owned();
    let members = format!("n2={}", fleet.peer_url("n2"));
    ["--data-dir", &dir, "snapshot", "restore", file, "--name", "n2", "--initial-cluster", &members]
        .map(str::to_owned)
        .to_vec()
}

/// Its clients would wait for changes that they think they have seen.
#[tokio::test(flavor = "multi_thread")]
async fn whoever_saw_the_old_cluster_later_is_told_to_read_anew() {
    let mut fleet = Fleet::new(1);
    let file = saved(&fleet).await;
    let mut client = Etcd::new(&[fleet.client_url("n1")]);
    for _ in 0..10 {
        client.put("key", "later").await;
    }
    let newest = read(&fleet, "n1", 0).await.expect("it is there");
    let args = restore(&fleet, &file);
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    fleet.synod("n1", &args).expect_code(0);
    fleet.start("n2", &[]);
    fleet.wait_until_ready("n2");
    assert!(read(&fleet, "n2", 0).await.expect("it is there") > newest + (1 << 39));
    assert_eq!(read(&fleet, "n2", newest).await, Err(Code::OutOfRange), "it is compacted");

    // Who wants the old revisions says so.
    std::fs::remove_dir_all(fleet.data_dir("n3")).unwrap_or_default();
    let dir = fleet.data_dir("n3").to_str().expect("text").to_owned();
    let mut same = args.clone();
    same[1] = &dir;
    same.extend(["--skip-revisions", "0"]);
    fleet.synod("n1", &same).expect_code(0);
    let status = fleet.synod("n1", &["doctor", &dir]);
    status.expect_code(0);
}

/// The new cluster has other ids, and its state may be older than what runs.
#[test]
fn apps_outlive_the_cluster_that_keeps_them() {
    let mut fleet = Fleet::new(1);
    let home = Home::new();
    let manifest = home.manifest(
        "guest.toml",
        "app = \"guest\"\n[service.api]\nrun = \"$OBEDIENT say=hello\"\nports = { http = \"auto\" }\n\
         health.ready = \"http:/healthz\"\n",
    );
    let manifest = manifest.to_str().expect("text");
    home.run(["up", manifest, "--detach", "--store", &fleet.store_url()]).expect_code(0);
    let before = home.instance("api");
    let file = fleet.path("backup").to_str().expect("text").to_owned();
    fleet.synod("n1", &["snapshot", "save", &file]).expect_code(0);
    fleet.kill("n1");
    std::fs::remove_dir_all(fleet.data_dir("n1")).expect("it is lost");
    let dir = fleet.data_dir("n1").to_str().expect("text").to_owned();
    let members = format!("n1={}", fleet.peer_url("n1"));
    let restore = ["snapshot", "restore", &file, "--name", "n1", "--initial-cluster", &members];
    fleet.synod("n1", &[&["--data-dir", &*dir][..], &restore].concat()).expect_code(0);
    fleet.start("n1", &[]);
    fleet.wait_until_ready("n1");
    let refused = home.run(["ps"]);
    refused.expect_code(5);
    refused.expect_stderr("`synod daemon restart`");
    home.run(["daemon", "restart"]).expect_code(0);
    assert_eq!(home.instance("api"), before, "it runs on");
    home.run(["down", "guest"]).expect_code(0);
    home.expect_nothing_running();
}

/// The revision of the answer to a read at `revision`.
async fn read(fleet: &Fleet, name: &str, revision: i64) -> Result<i64, Code> {
    let channel = Endpoint::from_shared(fleet.client_url(name)).expect("a URL").connect_lazy();
    let request = RangeRequest { key: "key".into(), revision, ..RangeRequest::default() };
    let answer = KvClient::new(channel).range(request).await.map_err(|status| status.code())?;
    Ok(answer.into_inner().header.expect("a header").revision)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_was_cut_does_not_begin_with_nothing() {
    let fleet = Fleet::new(1);
    let file = saved(&fleet).await;
    // The program ends when a file gets longer than a few blocks, as that with the keys does.
    let mut command = Command::new("sh");
    command.args(["-c", "ulimit -f 16; exec \"$@\"", "sh", env!("CARGO_BIN_EXE_synod")]);
    let cut = command.args(restore(&fleet, &file)).output().expect("sh is there");
    assert!(!cut.status.success());
    let refused = fleet.fail_to_start("n2", &[]);
    assert_ne!(refused.0.status.code(), Some(0));
    refused.expect_stderr("`synod snapshot restore`");
}

#[test]
fn a_backup_takes_the_place_of_nothing_but_a_file() {
    let fleet = Fleet::new(1);
    let pipe = fleet.path("pipe");
    assert!(std::process::Command::new("mkfifo").arg(&pipe).status().expect("it runs").success());
    let ran = fleet.synod("n1", &["snapshot", "save", pipe.to_str().expect("text")]);
    ran.expect_code(2);
    ran.expect_stderr("is not a regular file");
}
