//! Tests long polls for records over a connection.

use std::time::Duration;

use futures_util::FutureExt;
use synod_member::{FEATURE_LEVEL, MemberAnnouncement};
use synod_store::{
    Append, Cluster, Op, Position, Put, RecordSelector, RecordsRequest, SYNOD, Store, StreamRecord,
    Txn,
};
use tokio::task::JoinSet;

use crate::server::NativeTestServer;

/// Exceeds the per-connection limit on in-flight calls, to show that long polls do not count
/// against it.
const READERS: usize = 2_500;

#[tokio::test(flavor = "multi_thread")]
async fn long_polls_do_not_block_calls_and_all_wake() {
    let server = NativeTestServer::start().await;
    // The announcement raises the feature level, which enables streams.
    server
        .member
        .announce(MemberAnnouncement { name: "n1".into(), ..MemberAnnouncement::default() });
    while server.member.cluster().status().await.expect("get status").feature_level < FEATURE_LEVEL
    {
        tokio::task::yield_now().await;
    }
    let store = server.client().await;
    let request = |wait| RecordsRequest {
        keyspace: SYNOD,
        selector: RecordSelector::After(Position::ZERO),
        bytes_max: 1000,
        wait,
    };
    let page = store.records(request(Duration::from_millis(1)), Default::default()).await;
    assert!(page.expect("poll records").records.is_empty());
    let mut readers = JoinSet::new();
    for _ in 0..READERS {
        let (store, request) = (store.clone(), request(Duration::MAX));
        readers.spawn(async move { store.records(request, Default::default()).await });
    }
    let write = |op| store.txn(Txn::new(vec![op]));
    // Cancelled polls free their slots, and pending polls do not block the write.
    for _ in 0..READERS {
        let reader = store.records(request(Duration::MAX), Default::default());
        assert!(reader.now_or_never().is_none());
    }
    write(Op::Put(Put::new(SYNOD, "key", "value"))).await.expect("the call succeeds");
    assert!(readers.try_join_next().is_none(), "a put must not wake the readers");
    write(Op::Append(Append::new(SYNOD, "s", vec![StreamRecord::default()])))
        .await
        .expect("the call succeeds");
    while let Some(page) = readers.join_next().await {
        assert_eq!(page.expect("no panic").expect("the call succeeds").records.len(), 1);
    }
}
