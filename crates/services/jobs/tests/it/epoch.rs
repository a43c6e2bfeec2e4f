//! Only one control loop is active, and another takes over when it stops.

use std::time::Duration;

use synod_jobs::AppStatus;
use synod_store::{Consistency, KeyRange, RangeRequest, SYNOD, Store};

use crate::agent::FakeAgent;
use crate::cluster::{JobsCluster, app, service};

async fn epoch_holder(cluster: &JobsCluster) -> Option<(String, synod_store::LeaseId)> {
    let request = RangeRequest::new(SYNOD, KeyRange::key("loops/jobs"));
    let read = cluster.store.range(request, Consistency::Linearizable).await.unwrap();
    let kv = read.kvs.first()?;
    Some((kv.value.to_text_lossy(), kv.lease?))
}

async fn bring_up(cluster: &JobsCluster, name: &str) {
    cluster.jobs.apply(&app(name, [service("web")])).await.unwrap();
    cluster.wait_until(name, AppStatus::is_settled).await;
}

#[tokio::test(start_paused = true)]
async fn standby_takes_over_when_holder_resigns() {
    let cluster = JobsCluster::new();
    let _agent = FakeAgent::start(&cluster, "laptop", &[]).await;
    let (cancel, first) = cluster.start_loop("first");
    bring_up(&cluster, "one").await;
    let _second = cluster.start_loop("second");
    bring_up(&cluster, "two").await;
    assert_eq!(epoch_holder(&cluster).await.unwrap().0, "first");
    let before = cluster.now_ms();
    cancel.send(()).unwrap();
    first.await.unwrap();
    bring_up(&cluster, "three").await;
    assert_eq!(epoch_holder(&cluster).await.unwrap().0, "second");
    assert!(cluster.now_ms() - before < 1_000, "the takeover must not wait for the lease");
}

#[tokio::test(start_paused = true)]
async fn standby_takes_over_after_lease_expires() {
    let cluster = JobsCluster::new();
    let _agent = FakeAgent::start(&cluster, "laptop", &[]).await;
    let (_cancel, first) = cluster.start_loop("first");
    bring_up(&cluster, "one").await;
    let _second = cluster.start_loop("second");
    // Sleep past the lease's TTL, to check that the first loop renews it.
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(epoch_holder(&cluster).await.unwrap().0, "first");
    first.abort();
    bring_up(&cluster, "two").await;
    assert_eq!(epoch_holder(&cluster).await.unwrap().0, "second");
}

#[tokio::test(start_paused = true)]
async fn restarted_holder_takes_over_immediately() {
    let cluster = JobsCluster::new();
    let _agent = FakeAgent::start(&cluster, "laptop", &[]).await;
    let (_cancel, first) = cluster.start_loop("laptop");
    bring_up(&cluster, "one").await;
    first.abort();
    let before = cluster.now_ms();
    let _again = cluster.start_loop("laptop");
    bring_up(&cluster, "two").await;
    assert!(cluster.now_ms() - before < 1_000, "the takeover must not wait for the lease");
}

#[tokio::test(start_paused = true)]
async fn stale_loop_is_fenced() {
    let cluster = JobsCluster::new();
    let _agent = FakeAgent::start(&cluster, "laptop", &[]).await;
    let _first = cluster.start_loop("first");
    bring_up(&cluster, "one").await;
    let (_, lease) = epoch_holder(&cluster).await.unwrap();
    // Replace the epoch without yielding, so that the first loop does not notice.
    assert!(cluster.store.expire(lease));
    cluster.put("loops/jobs", "usurper").await;
    cluster.jobs.apply(&app("two", [service("web")])).await.unwrap();
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(cluster.keys("instances/two/").await.is_empty(), "the stale loop must not write");
    let delete = synod_store::DeleteRange::new(SYNOD, KeyRange::key("loops/jobs"));
    let release = synod_store::Txn::new(vec![synod_store::Op::Delete(delete)]);
    cluster.store.txn(release).await.unwrap();
    cluster.wait_until("two", AppStatus::is_settled).await;
}
