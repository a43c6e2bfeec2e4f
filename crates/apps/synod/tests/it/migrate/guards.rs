//! Tests that a migration destroys no data on either side, unless the user explicitly requests it.

use std::time::Duration;

use synod_etcd_proto::etcdserverpb::PutRequest;

use super::{KvLeaseClient, MigrateProcess};
use crate::process_cluster::ProcessCluster;
use crate::slow_link::SlowLink;

async fn sorted_key_values(api: &mut KvLeaseClient) -> Vec<(Vec<u8>, Vec<u8>)> {
    let (mut kvs, _) = api.content().await;
    kvs.sort_by(|one, other| one.key.cmp(&other.key));
    kvs.into_iter().map(|kv| (kv.key.to_vec(), kv.value.to_vec())).collect()
}

/// Asserts that a migration fails with `code` and `message`, and changes neither cluster.
async fn expect_rejected(
    old_cluster: &ProcessCluster,
    new_cluster: &ProcessCluster,
    extra_args: &[&str],
    code: i32,
    message: &str,
) {
    let (mut source, mut target) =
        (KvLeaseClient::connect(old_cluster), KvLeaseClient::connect(new_cluster));
    let before = (sorted_key_values(&mut source).await, sorted_key_values(&mut target).await);
    let mut migration = MigrateProcess::start(old_cluster, new_cluster, extra_args);
    migration.wait_for(message);
    assert_eq!(migration.wait_for_exit(), Some(code), "{message}");
    assert_eq!(
        (sorted_key_values(&mut source).await, sorted_key_values(&mut target).await),
        before,
        "{message}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_same_cluster_at_any_address() {
    let cluster = ProcessCluster::new(3);
    let mut api = KvLeaseClient::connect(&cluster);
    api.put("key".into(), 0).await;
    let address = |name| cluster.client_url(name).replace("http://", "");
    let proxy = SlowLink::new(&address("n1"), Duration::ZERO).await;
    let source = format!("etcd://{}", address("n1"));
    for to in [address("n1"), address("n2"), proxy.address.clone()] {
        for extra_args in [&[][..], &["--replace"]] {
            let to = format!("http://{to}");
            let mut migration =
                MigrateProcess::with_args(&[&[&*source, "--to", &to], extra_args].concat());
            migration.wait_for("are the same cluster");
            assert_eq!(migration.wait_for_exit(), Some(2), "{to}");
        }
    }
    assert_eq!(sorted_key_values(&mut api).await, [(b"key".to_vec(), b"v".to_vec())]);
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_migration_keeps_target_data() {
    let (old_cluster, new_cluster) =
        (ProcessCluster::new(1), ProcessCluster::with_args(1, &["--feature-level", "1"]));
    KvLeaseClient::connect(&old_cluster).put("theirs".into(), 0).await;
    KvLeaseClient::connect(&new_cluster).put("own".into(), 0).await;
    expect_rejected(&old_cluster, &new_cluster, &["--replace"], 2, "its keys are unchanged").await;
    // Source and target are swapped by mistake, while the new cluster is still empty.
    let empty = ProcessCluster::new(1);
    expect_rejected(&empty, &old_cluster, &["--replace"], 4, "has no keys in this range").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_target_size_limits() {
    let (mut old_cluster, mut new_cluster) = (ProcessCluster::empty(), ProcessCluster::empty());
    old_cluster.start_as_etcd("n1", &["n1"], &["--max-request-bytes", "10000000"]);
    new_cluster.start_as_etcd("n1", &["n1"], &["--quota-backend-bytes", "5000000"]);
    for cluster in [&old_cluster, &new_cluster] {
        cluster.wait_until_ready("n1");
    }
    let mut source = KvLeaseClient::connect(&old_cluster);
    KvLeaseClient::connect(&new_cluster).put("own".into(), 0).await;
    let value = vec![b'x'; 3_000_000];
    let put = |key: &'static str| {
        let (key, value) = (key.as_bytes().to_vec().into(), value.clone().into());
        PutRequest { key, value, ..PutRequest::default() }
    };
    source.kv.put(put("long")).await.expect("written");
    let mut migration = MigrateProcess::start(&old_cluster, &new_cluster, &["--replace"]);
    let line = migration.wait_for("--max-request-bytes=");
    assert!(line.contains("\"long\" needs a request of 30000"), "{line}");
    assert_eq!(migration.wait_for_exit(), Some(1));

    source.kv.put(put("longer")).await.expect("written");
    expect_rejected(&old_cluster, &new_cluster, &["--replace"], 4, "need 6000010 bytes").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keeps_other_clients_writes_to_target() {
    let (old_cluster, new_cluster) = (ProcessCluster::new(1), ProcessCluster::new(1));
    let (mut source, mut target) =
        (KvLeaseClient::connect(&old_cluster), KvLeaseClient::connect(&new_cluster));
    source.put("before".into(), 0).await;
    let mut migration = MigrateProcess::start(&old_cluster, &new_cluster, &["--follow"]);
    migration.wait_for("is in sync");
    target.put("other".into(), 0).await;
    // Revoking a lease on the target forces a full copy, which finds the other client's key.
    source.grant(0x77).await;
    source.put("leased".into(), 0x77).await;
    while target.content().await.0.len() < 3 {
        tokio::task::yield_now().await;
    }
    target.revoke(0x77).await;
    source.put("leased, too".into(), 0x77).await;
    migration.wait_for("another client has written \"other\"");
    assert_eq!(migration.wait_for_exit(), Some(4));
    assert!(sorted_key_values(&mut target).await.iter().any(|(key, _)| key == b"other"));
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_conflicting_writes() {
    let (old_cluster, new_cluster) = (ProcessCluster::new(1), ProcessCluster::new(1));
    let (mut source, mut target) =
        (KvLeaseClient::connect(&old_cluster), KvLeaseClient::connect(&new_cluster));
    source.put("shared".into(), 0).await;
    source.put("other".into(), 0).await;
    let mut migration = MigrateProcess::start(&old_cluster, &new_cluster, &["--follow"]);
    migration.wait_for("other clients must not write to");
    migration.wait_for("is in sync");
    target.write("shared", "theirs").await;
    source.write("other", "later").await;
    while target.value("other").await.as_deref() != Some("later") {
        tokio::task::yield_now().await;
    }
    source.write("shared", "later").await;
    migration.wait_for("another client has written \"shared\"");
    assert_eq!(migration.wait_for_exit(), Some(4));
    assert_eq!(target.value("shared").await.as_deref(), Some("theirs"));

    let mut migration =
        MigrateProcess::start(&old_cluster, &new_cluster, &["--follow", "--replace"]);
    migration.wait_for("is in sync");
    target.write("shared", "theirs again").await;
    source.write("shared", "last").await;
    migration.wait_for("another client has written \"shared\"");
    migration.signal("-INT");
    migration.wait_for("was copied;");
    assert_eq!(migration.wait_for_exit(), Some(0));
    assert_eq!(target.value("shared").await.as_deref(), Some("last"));
}

/// After the cutover, a lease is renewed only on the target, so it expires on the source. An older
/// migration that kept following would then release its lock on the target.
#[tokio::test(flavor = "multi_thread")]
async fn superseded_migration_stops_without_releasing_locks() {
    let (old_cluster, new_cluster) = (ProcessCluster::new(1), ProcessCluster::new(1));
    let (mut source, mut target) =
        (KvLeaseClient::connect(&old_cluster), KvLeaseClient::connect(&new_cluster));
    source.grant(0x77).await;
    source.put("lock/77".into(), 0x77).await;
    let mut superseded = MigrateProcess::start(&old_cluster, &new_cluster, &["--follow"]);
    superseded.wait_for("is in sync");
    let mut migration =
        MigrateProcess::start(&old_cluster, &new_cluster, &["--follow", "--replace"]);
    migration.wait_for("is in sync");
    superseded.wait_for("has taken over");
    assert_eq!(superseded.wait_for_exit(), Some(4));
    migration.signal("-INT");
    migration.wait_for("was copied;");
    assert_eq!(migration.wait_for_exit(), Some(0));
    assert_eq!(target.leases().await, source.leases().await, "no extra lease remains");
}

#[tokio::test(flavor = "multi_thread")]
async fn prefix_migration_keeps_locks_of_other_prefix() {
    let (old_cluster, new_cluster) = (ProcessCluster::new(1), ProcessCluster::new(1));
    let (mut source, mut target) =
        (KvLeaseClient::connect(&old_cluster), KvLeaseClient::connect(&new_cluster));
    source.grant(0x77).await;
    source.put("a/lock/77".into(), 0x77).await;
    let mut other =
        MigrateProcess::start(&old_cluster, &new_cluster, &["--follow", "--prefix", "b/"]);
    other.wait_for("is in sync");
    let mut migration = MigrateProcess::start(&old_cluster, &new_cluster, &["--prefix", "a/"]);
    migration.wait_for("was copied;");
    assert_eq!(migration.wait_for_exit(), Some(0));
    source.revoke(0x77).await;
    source.put("b/later".into(), 0).await;
    while target.value("b/later").await.is_none() {
        tokio::task::yield_now().await;
    }
    // The cutover compares the leases once more.
    other.signal("-INT");
    other.wait_for("was copied;");
    assert_eq!(other.wait_for_exit(), Some(0));
    assert!(target.value("a/lock/77").await.is_some());
}
