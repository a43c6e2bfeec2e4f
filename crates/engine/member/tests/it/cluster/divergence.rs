//! Tests the detection of members whose states differ at the same log index.

use synod_member::{OpenMemberError, inspect, read_backup, restore};
use synod_wal::FileName;

use super::*;
use crate::support::open;

/// Returns a stopped cluster in which `owner` is `ann` on n1 and `bob` on the others, at the same log position.
async fn diverged_cluster() -> InProcessCluster {
    let cluster = InProcessCluster::partly_started(0, 3);
    for (owner, names) in [("ann", &["n1"][..]), ("bob", &["n2", "n3"])] {
        let source = open(&cluster.path(owner));
        put(&source.store(), "owner", owner).await.unwrap();
        let index = source.store().snapshot().await.unwrap();
        source.shutdown().await;
        let file = cluster.path(owner).join("data").join(FileName::Snapshot(index).to_string());
        for name in names {
            let bootstrap = cluster.initial_cluster(3).bootstrap_config(name).unwrap();
            restore(&cluster.path(name).join("data"), read_backup(&file).unwrap(), bootstrap)
                .unwrap();
        }
    }
    cluster
}

async fn expect_only_n1_to_stop(cluster: &mut InProcessCluster) {
    let stopped = tokio::time::timeout(TIMEOUT, cluster.members["n1"].stopped()).await.unwrap();
    assert!(stopped.contains("[SYN-0020]"), "{stopped}");
    let verified =
        tokio::time::timeout(Duration::ZERO, cluster.members["n1"].wait_until_verified()).await;
    assert!(verified.is_err(), "n1 was allowed to serve");
    cluster.members.remove("n1");
    for name in ["n2", "n3"] {
        let store = cluster.store(name);
        eventually("the majority serves", async || put(&store, "after", name).await.ok()).await;
        assert_eq!(get_value(&store, "owner").await.as_deref(), Some("bob"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn diverged_member_stops_permanently_under_load() {
    let mut cluster = diverged_cluster().await;
    cluster.start("n2", None);
    cluster.start("n3", None);
    cluster.write("before", "x").await;
    let store = cluster.store("n2");
    let load = tokio::spawn(async move {
        // Few enough entries that n1 needs no snapshot, which would replace its state.
        for _ in 0..300 {
            let _ = put(&store, "load", "x").await;
        }
    });
    cluster.start("n1", None);
    expect_only_n1_to_stop(&mut cluster).await;
    load.await.unwrap();

    let reopened = Member::open(cluster.options("n1", None));
    assert!(matches!(reopened, Err(OpenMemberError::Diverged(_))), "{reopened:?}");
    let rejection = inspect(&cluster.path("n1").join("data")).unwrap().rejection;
    assert!(rejection.unwrap().contains("[SYN-0020]"));
}

#[tokio::test(flavor = "multi_thread")]
async fn tie_suspends_both_until_third_member_starts() {
    let mut cluster = diverged_cluster().await;
    cluster.start("n1", None);
    cluster.start("n2", None);
    for name in ["n1", "n2"] {
        let store = cluster.store(name);
        let is_suspended = async || matches!(store.stats(SYNOD).await, Err(Error::Busy));
        eventually("the member is suspended", async || is_suspended().await.then_some(())).await;
        assert!(matches!(put(&store, "key", "x").await, Err(Error::Busy)));
    }
    eventually("n1 leads", async || {
        let _ = cluster.admin("n1").transfer_leadership(Some(cluster.id("n1"))).await;
        (cluster.leader().await == "n1").then_some(())
    })
    .await;
    cluster.start("n3", None);
    expect_only_n1_to_stop(&mut cluster).await;
}
