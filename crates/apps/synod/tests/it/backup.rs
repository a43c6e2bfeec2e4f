//! Tests restoring a cluster from a backup.

use std::process::Command;

use synod_etcd_proto::etcdserverpb::RangeRequest;
use synod_etcd_proto::etcdserverpb::kv_client::KvClient;
use tonic::Code;
use tonic::transport::Endpoint;

use crate::home::TestHome;
use crate::process_cluster::{FailoverClient, ProcessCluster};

/// Writes a key, saves a backup, and returns its path.
async fn save_backup(cluster: &ProcessCluster) -> String {
    FailoverClient::new(&[cluster.client_url("n1")]).put("key", &"value".repeat(10_000)).await;
    let file = cluster.path("backup").to_str().expect("UTF-8 path").to_owned();
    let other = cluster.path("backup.part");
    std::fs::write(&other, "another backup").expect("written");
    cluster.synod("n1", &["snapshot", "save", &file]).expect_code(0);
    assert_eq!(std::fs::read(&other).expect("unrelated file is untouched"), b"another backup");
    file
}

/// Returns the arguments that restore `file` into n2's data directory.
fn restore_args(cluster: &ProcessCluster, file: &str) -> Vec<String> {
    let dir = cluster.data_dir("n2").to_str().expect("UTF-8 path").to_owned();
    let members = format!("n2={}", cluster.peer_url("n2"));
    ["--data-dir", &dir, "snapshot", "restore", file, "--name", "n2", "--initial-cluster", &members]
        .map(str::to_owned)
        .to_vec()
}

/// A restore must skip ahead and compact. If it reused revisions, clients of the old cluster would
/// miss the changes made at them.
#[tokio::test(flavor = "multi_thread")]
async fn restore_compacts_old_revisions() {
    let mut cluster = ProcessCluster::new(1);
    let file = save_backup(&cluster).await;
    let mut client = FailoverClient::new(&[cluster.client_url("n1")]);
    for _ in 0..10 {
        client.put("key", "later").await;
    }
    let newest = read(&cluster, "n1", 0).await.expect("read key");
    let args = restore_args(&cluster, &file);
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    cluster.synod("n1", &args).expect_code(0);
    cluster.start("n2", &[]);
    cluster.wait_until_ready("n2");
    assert!(read(&cluster, "n2", 0).await.expect("read key") > newest + (1 << 39));
    assert_eq!(
        read(&cluster, "n2", newest).await,
        Err(Code::OutOfRange),
        "the old revision is compacted"
    );

    // Keeping the old revisions is opt-in.
    std::fs::remove_dir_all(cluster.data_dir("n3")).unwrap_or_default();
    let dir = cluster.data_dir("n3").to_str().expect("text").to_owned();
    let mut keep_revisions_args = args.clone();
    keep_revisions_args[1] = &dir;
    keep_revisions_args.extend(["--skip-revisions", "0"]);
    cluster.synod("n1", &keep_revisions_args).expect_code(0);
    let status = cluster.synod("n1", &["doctor", &dir]);
    status.expect_code(0);
}

/// The restored cluster has new ids, and its state may be older than the running instances.
#[test]
fn apps_survive_cluster_restore() {
    let mut cluster = ProcessCluster::new(1);
    let home = TestHome::new();
    let manifest = home.manifest(
        "guest.toml",
        "app = \"guest\"\n[service.api]\nrun = \"$TEST_SERVICE say=hello\"\nports = { http = \"auto\" }\n\
         health.ready = \"http:/healthz\"\n",
    );
    let manifest = manifest.to_str().expect("text");
    home.run(["up", manifest, "--detach", "--store", &cluster.store_url()]).expect_code(0);
    let before = home.instance("api");
    let file = cluster.path("backup").to_str().expect("text").to_owned();
    cluster.synod("n1", &["snapshot", "save", &file]).expect_code(0);
    cluster.kill("n1");
    std::fs::remove_dir_all(cluster.data_dir("n1")).expect("remove data dir");
    let dir = cluster.data_dir("n1").to_str().expect("text").to_owned();
    let members = format!("n1={}", cluster.peer_url("n1"));
    let restore = ["snapshot", "restore", &file, "--name", "n1", "--initial-cluster", &members];
    cluster.synod("n1", &[&["--data-dir", &*dir][..], &restore].concat()).expect_code(0);
    cluster.start("n1", &[]);
    cluster.wait_until_ready("n1");
    let refused = home.run(["ps"]);
    refused.expect_code(5);
    refused.expect_stderr("`synod daemon restart`");
    home.run(["daemon", "restart"]).expect_code(0);
    assert_eq!(home.instance("api"), before, "the instance keeps running");
    home.run(["down", "guest"]).expect_code(0);
    home.expect_nothing_running();
}

/// Reads the key at `revision`, and returns the revision in the response header.
async fn read(cluster: &ProcessCluster, name: &str, revision: i64) -> Result<i64, Code> {
    let channel = Endpoint::from_shared(cluster.client_url(name)).expect("a URL").connect_lazy();
    let request = RangeRequest { key: "key".into(), revision, ..RangeRequest::default() };
    let response = KvClient::new(channel).range(request).await.map_err(|status| status.code())?;
    Ok(response.into_inner().header.expect("a header").revision)
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_start_after_interrupted_restore() {
    let cluster = ProcessCluster::new(1);
    let file = save_backup(&cluster).await;
    // The file size limit kills the restore while it writes the keys.
    let mut command = Command::new("sh");
    command.args(["-c", "ulimit -f 16; exec \"$@\"", "sh", env!("CARGO_BIN_EXE_synod")]);
    let interrupted = command.args(restore_args(&cluster, &file)).output().expect("run sh");
    assert!(!interrupted.status.success());
    let refused = cluster.fail_to_start("n2", &[]);
    assert_ne!(refused.0.status.code(), Some(0));
    refused.expect_stderr("`synod snapshot restore`");
}

#[test]
fn save_rejects_non_regular_file() {
    let cluster = ProcessCluster::new(1);
    let pipe = cluster.path("pipe");
    assert!(
        std::process::Command::new("mkfifo").arg(&pipe).status().expect("run command").success()
    );
    let output = cluster.synod("n1", &["snapshot", "save", pipe.to_str().expect("text")]);
    output.expect_code(2);
    output.expect_stderr("is not a regular file");
}
