//! Members that have diverged from their cluster or lost their quorum.

use std::fs;

use synod_etcd_proto::etcdserverpb::RangeRequest;
use synod_etcd_proto::etcdserverpb::kv_client::KvClient;
use tonic::Code;
use tonic::transport::Endpoint;

use crate::advice::follows;
use crate::fleet::{Etcd, Fleet};
use crate::gone_back::copy;
use crate::operating::wait_for_finding;

const READY: &str = "ready to serve";

fn client(fleet: &Fleet, name: &str) -> Etcd {
    Etcd::new(&[fleet.client_url(name)])
}

fn status_field(fleet: &Fleet, name: &str, field: &str) -> u64 {
    fleet.eventually(name, field, || fleet.status(name)?[field].as_u64())
}

/// Returns a cluster in which the stopped n1 has `owner = ann`, and n2 and n3 have other entries in its place.
/// Returns `None` if an extra election prevented that.
async fn try_to_diverge() -> Option<Fleet> {
    let mut fleet = Fleet::new(3);
    fleet.names().iter().for_each(|name| fleet.wait_until_told(name, READY));
    client(&fleet, "n1").put("owner", "none").await;
    fleet.converge();
    let reused_term = status_field(&fleet, "n1", "term") + 1;
    fleet.names().iter().for_each(|name| fleet.kill(name));
    copy(&fleet.data_dir("n2"), &fleet.path("old"));

    fleet.start("n1", &[]);
    fleet.start("n2", &[]);
    client(&fleet, "n1").put("owner", "ann").await;
    let first_term = status_field(&fleet, "n1", "term");
    fleet.kill("n1");
    fleet.kill("n2");

    fs::remove_dir_all(fleet.data_dir("n2")).unwrap();
    fs::rename(fleet.path("old"), fleet.data_dir("n2")).unwrap();
    fleet.start("n2", &["--moved"]);
    fleet.start("n3", &[]);
    // This log must grow past that of n1, or n1 would recognize n2 as an old copy.
    let mut majority = client(&fleet, "n2");
    for _ in 0..10 {
        majority.put("other", "x").await;
    }
    ([first_term, status_field(&fleet, "n2", "term")] == [reused_term; 2]).then_some(fleet)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_diverged_member_never_serves_and_keeps_its_writes() {
    let mut fleet = loop {
        if let Some(fleet) = try_to_diverge().await {
            break fleet;
        }
    };
    let log_start = fleet.told("n1").len();
    fleet.start("n1", &[]);
    fleet.wait_until_told("n1", "the store has stopped");
    let log = fleet.told("n1").split_off(log_start);
    assert!(log.contains("has diverged") && !log.contains(READY), "{log}");
    fleet.kill("n1");
    fleet.fail_to_start("n1", &[]).expect_stderr("[SYN-0020]");
    wait_for_finding(&fleet, "n3", ["quorum", "warning", "n1 has diverged"]);

    follows("SYN-0020", &["synod member remove NAME", "--force-new-cluster", "--join"]);
    fleet.eventually("n2", "n1 is removed", || {
        fleet.synod("n2", &["member", "remove", "n1"]).0.status.success().then_some(())
    });
    fs::rename(fleet.data_dir("n1"), fleet.data_dir("n9")).unwrap();
    fleet.join("n1", "n2");
    assert_eq!(client(&fleet, "n1").values("owner").await["owner"], "none");

    fleet.names().iter().for_each(|name| fleet.kill(name));
    fleet.start("n9", &["--force-new-cluster"]);
    fleet.wait_until_told("n9", READY);
    assert_eq!(client(&fleet, "n9").values("owner").await["owner"], "ann");
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_quorum_reads_are_retryable_and_changes_name_the_missing_members() {
    let mut fleet = Fleet::new(3);
    fleet.wait_until_told("n1", READY);
    fleet.converge();
    fleet.kill("n2");
    fleet.kill("n3");
    let mut kv =
        KvClient::new(Endpoint::from_shared(fleet.client_url("n1")).unwrap().connect_lazy());
    let request = RangeRequest { key: b"key".to_vec().into(), ..RangeRequest::default() };
    let read = tokio::spawn(async move { kv.range(request).await.unwrap_err() });

    let removal = fleet.synod("n1", &["member", "remove", "n2"]);
    removal.expect_code(5);
    removal.expect_stderr("no connection to n2, n3");
    removal.expect_stderr("--force-new-cluster");
    let error = read.await.unwrap();
    assert_eq!((error.code(), error.message()), (Code::Unavailable, "etcdserver: no leader"));
}
