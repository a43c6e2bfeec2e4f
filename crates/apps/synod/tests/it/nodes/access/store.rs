//! A worker's rights in the store.

use std::fmt::Debug;
use std::time::Duration;

use synod_remote::{RemoteOptions, RemoteSecurity, RemoteStore};
use synod_store::Consistency::Linearizable;
use synod_store::{
    Cluster, Error, KeyRange, KeyspaceId, Op, Put, RangeRequest, Revision, SYNOD, Store, Txn,
    WatchRequest,
};

use super::{PortClient, deploy};
use crate::nodes::{TestCluster, TestNode, wait_until};

impl PortClient {
    async fn store(&self) -> Result<RemoteStore, Error> {
        RemoteStore::connect(RemoteOptions {
            security: RemoteSecurity::Tls(self.tls.clone()),
            // A refused client retries for this long.
            timeout: Duration::from_secs(5),
            ..RemoteOptions::new([format!("127.0.0.1:{}", self.port)])
        })
        .await
    }
}

/// Returns the text of all records, as `worker` receives them.
pub(crate) async fn readable_records(server: &TestNode, worker: &TestNode) -> String {
    let store = PortClient::node(server, worker, "node.pem").store().await.unwrap();
    let listing = store.range(RangeRequest::new(SYNOD, KeyRange::all()), Linearizable).await;
    listing.unwrap().kvs.iter().map(|kv| String::from_utf8_lossy(&kv.value)).collect()
}

#[track_caller]
fn assert_denied<T: Debug>(result: &Result<T, Error>) {
    assert!(matches!(result, Err(Error::Denied { .. })), "{result:?}");
}

#[track_caller]
fn assert_redacted(response: &impl Debug) {
    let text = format!("{response:?}");
    assert!(text.contains("<redacted>") && !text.contains("hunter2"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_uses_only_its_part_of_the_store_until_removed() {
    let cluster = TestCluster::start(1, 1);
    let [s1, w1] = ["s1", "w1"].map(|name| cluster.node(name));
    deploy(&cluster);
    let variable = |name: &str| w1.get("web.shop.localhost", &format!("/env/{name}")).1;
    assert_eq!([variable("PLAIN").trim(), variable("MODE").trim()], ["hunter2", "fast"]);
    assert!(variable("KEY").len() >= 16);

    let worker = PortClient::node(s1, w1, "node.pem");
    let store = worker.store().await.unwrap();
    let all = |keyspace| RangeRequest::new(keyspace, KeyRange::all());
    let listing = store.range(all(SYNOD), Linearizable).await.unwrap();
    assert_redacted(&listing);
    assert_redacted(&store.txn(Txn::new(vec![Op::Range(all(SYNOD))])).await);
    let from = Some(Revision::new(listing.revision.get() + 1));
    let jobs = |keyspace| WatchRequest { keyspace, range: KeyRange::prefix("jobs/"), from };
    let mut watch = store.watch(jobs(SYNOD)).await.unwrap();
    s1.ok(&["restart", "shop/db"]);
    let mut batch = watch.next().await.unwrap();
    while batch.events.is_empty() {
        batch = watch.next().await.unwrap();
    }
    assert_redacted(&batch);

    // Even rewriting another's record with its current value is refused.
    let find = |prefix: &str| {
        listing.kvs.iter().find(|kv| kv.key.starts_with(prefix.as_bytes())).expect(prefix)
    };
    let rewrite = |prefix| {
        let put = Put::new(SYNOD, find(prefix).key.clone(), find(prefix).value.clone());
        store.txn(Txn::new(vec![Op::Put(put)]))
    };
    rewrite("status/shop/web").await.unwrap();
    for prefix in ["status/shop/db", "cluster-nodes/w1", "nodes/s1", "jobs/", "instances/"] {
        assert_denied(&rewrite(prefix).await);
    }
    let [own, foreign] = ["nodes/w1", "nodes/s1"].map(|key| find(key).lease.unwrap());
    store.lease_keep_alive(own).await.unwrap();
    assert_denied(&store.lease_keep_alive(foreign).await);
    assert_denied(&store.lease_revoke(foreign).await);
    assert_denied(&store.create_keyspace("control", 0).await);
    assert_denied(&store.range(all(KeyspaceId::new(2)), Linearizable).await);
    assert_denied(&store.watch(jobs(KeyspaceId::new(2))).await);
    assert_denied(&store.snapshot().await.map(drop));
    assert!(format!("{:?}", store.invite(Duration::from_secs(9)).await).contains("Denied"));

    s1.ok(&["node", "remove", "w1", "--force"]);
    wait_until("w1 is refused", || worker.open("POST /v1/join").0 == 403);
    let refusal = async |client: PortClient, reason| {
        let error = client.store().await.map(drop).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    };
    let (on_open_connection, ..) = tokio::join!(
        store.range(all(SYNOD), Linearizable),
        refusal(worker, "was removed"),
        refusal(PortClient::anonymous(s1), "requires a node's certificate"),
        refusal(PortClient::node(s1, s1, "tunnel.pem"), "not the certificate of a daemon"),
    );
    assert!(on_open_connection.is_err());
}
