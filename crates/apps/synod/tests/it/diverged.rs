//! Tests members whose log has diverged from their cluster's, or that have lost their quorum.

use std::fs;

use synod_etcd_proto::etcdserverpb::RangeRequest;
use synod_etcd_proto::etcdserverpb::kv_client::KvClient;
use tonic::Code;
use tonic::transport::Endpoint;

use crate::advice::assert_advice;
use crate::operating::wait_for_finding;
use crate::process_cluster::{FailoverClient, ProcessCluster};
use crate::stale_copies::copy_dir;

const READY_LOG_LINE: &str = "ready to serve";

fn client(cluster: &ProcessCluster, name: &str) -> FailoverClient {
    FailoverClient::new(&[cluster.client_url(name)])
}

fn status_field(cluster: &ProcessCluster, name: &str, field: &str) -> u64 {
    cluster.eventually(name, field, || cluster.status(name)?[field].as_u64())
}

/// Makes two leaders share one term, by restarting n2 from an old copy of its directory. Afterwards
/// the stopped n1 has `owner = ann`, and n2 and n3 have another entry at that log position. Returns
/// `None` if an extra election prevented that.
async fn try_to_diverge() -> Option<ProcessCluster> {
    let mut cluster = ProcessCluster::new(3);
    cluster.names().iter().for_each(|name| cluster.wait_for_log(name, READY_LOG_LINE));
    client(&cluster, "n1").put("owner", "none").await;
    cluster.converge();
    let reused_term = status_field(&cluster, "n1", "term") + 1;
    cluster.names().iter().for_each(|name| cluster.kill(name));
    copy_dir(&cluster.data_dir("n2"), &cluster.path("old"));

    cluster.start("n1", &[]);
    cluster.start("n2", &[]);
    client(&cluster, "n1").put("owner", "ann").await;
    let first_term = status_field(&cluster, "n1", "term");
    cluster.kill("n1");
    cluster.kill("n2");

    fs::remove_dir_all(cluster.data_dir("n2")).unwrap();
    fs::rename(cluster.path("old"), cluster.data_dir("n2")).unwrap();
    cluster.start("n2", &["--moved"]);
    cluster.start("n3", &[]);
    // This log must grow past that of n1, or n1 would recognize n2 as an old copy.
    let mut majority = client(&cluster, "n2");
    for _ in 0..10 {
        majority.put("other", "x").await;
    }
    ([first_term, status_field(&cluster, "n2", "term")] == [reused_term; 2]).then_some(cluster)
}

#[tokio::test(flavor = "multi_thread")]
async fn diverged_member_stops_and_keeps_its_writes() {
    let mut cluster = loop {
        if let Some(cluster) = try_to_diverge().await {
            break cluster;
        }
    };
    let log_start = cluster.logs("n1").len();
    cluster.start("n1", &[]);
    cluster.wait_for_log("n1", "the store has stopped");
    let log = cluster.logs("n1").split_off(log_start);
    assert!(log.contains("has diverged") && !log.contains(READY_LOG_LINE), "{log}");
    cluster.kill("n1");
    cluster.fail_to_start("n1", &[]).expect_stderr("[SYN-0020]");
    wait_for_finding(&cluster, "n3", ["quorum", "warning", "n1 has diverged"]);

    assert_advice("SYN-0020", &["synod member remove NAME", "--force-new-cluster", "--join"]);
    cluster.eventually("n2", "n1 is removed", || {
        cluster.synod("n2", &["member", "remove", "n1"]).0.status.success().then_some(())
    });
    fs::rename(cluster.data_dir("n1"), cluster.data_dir("n9")).unwrap();
    cluster.join("n1", "n2");
    assert_eq!(client(&cluster, "n1").values("owner").await["owner"], "none");

    cluster.names().iter().for_each(|name| cluster.kill(name));
    cluster.start("n9", &["--force-new-cluster"]);
    cluster.wait_for_log("n9", READY_LOG_LINE);
    assert_eq!(client(&cluster, "n9").values("owner").await["owner"], "ann");
}

#[tokio::test(flavor = "multi_thread")]
async fn quorum_loss_gives_actionable_errors() {
    let mut cluster = ProcessCluster::new(3);
    cluster.wait_for_log("n1", READY_LOG_LINE);
    cluster.converge();
    cluster.kill("n2");
    cluster.kill("n3");
    let mut kv =
        KvClient::new(Endpoint::from_shared(cluster.client_url("n1")).unwrap().connect_lazy());
    let request = RangeRequest { key: b"key".to_vec().into(), ..RangeRequest::default() };
    let read = tokio::spawn(async move { kv.range(request).await.unwrap_err() });

    let removal = cluster.synod("n1", &["member", "remove", "n2"]);
    removal.expect_code(5);
    removal.expect_stderr("no connection to n2, n3");
    removal.expect_stderr("--force-new-cluster");
    let error = read.await.unwrap();
    assert_eq!((error.code(), error.message()), (Code::Unavailable, "etcdserver: no leader"));
}
