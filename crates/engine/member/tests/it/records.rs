//! Tests stream records on a member with real files.

use std::path::Path;
use std::time::Duration;

use synod_member::{InitialCluster, Member, MemberAnnouncement};
use synod_store::{
    Append, Cluster, Consistency, Op, Position, RecordSelector, RecordsRequest, SYNOD, Store,
    StoredRecord, StreamRecord, Txn,
};

use crate::support::options;

const STREAMS_FEATURE_LEVEL: u32 = 4;

async fn open(directory: &Path) -> Member {
    let mut options = options(directory);
    options.replica.feature_level = STREAMS_FEATURE_LEVEL;
    options.replica.record_file_bytes = 50_000;
    let member = Member::open(options).expect("open member");
    // Announcing publishes the member's feature level, which raises the cluster's.
    member.announce(MemberAnnouncement { name: "n1".into(), ..MemberAnnouncement::default() });
    while member.cluster().status().await.expect("read status").feature_level
        < STREAMS_FEATURE_LEVEL
    {
        tokio::task::yield_now().await;
    }
    member
}

async fn append(member: &Member, stream: &str, body: String) {
    let record =
        StreamRecord { kind: "said".into(), body: (*body).into(), ..StreamRecord::default() };
    let append = Append::new(SYNOD, stream, vec![record]);
    member.store().txn(Txn::new(vec![Op::Append(append)])).await.expect("append record");
}

/// Reads all pages, starting at `selector`.
async fn read_all(member: &Member, mut selector: RecordSelector) -> Vec<StoredRecord> {
    let mut all = Vec::new();
    loop {
        let is_backward = !matches!(selector, RecordSelector::After(_));
        let request =
            RecordsRequest { keyspace: SYNOD, selector, bytes_max: 20_000, wait: Duration::ZERO };
        let page = member.store().records(request, Consistency::Linearizable).await;
        let page = page.expect("read records");
        let is_end = page.records.is_empty() || page.next == Position::ZERO;
        all.extend(page.records.iter().map(|record| (**record).clone()));
        if is_end {
            return all;
        }
        selector = if is_backward {
            RecordSelector::BackwardFrom(page.next)
        } else {
            RecordSelector::After(page.next)
        };
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn records_survive_restart_and_restore() {
    let directory = tempfile::tempdir().expect("a directory");
    let member = open(directory.path()).await;
    for index in 0..60 {
        append(&member, ["a", "b"][index % 2], format!("{index:03000}")).await;
    }
    let all = read_all(&member, RecordSelector::After(Position::ZERO)).await;
    assert_eq!(all.len(), 60);
    let mut backup = Vec::new();
    let mut snapshot = member.cluster().snapshot().await.expect("take snapshot");
    while let Some(part) = snapshot.parts.recv().await {
        backup.extend_from_slice(&part.expect("read snapshot chunk"));
    }
    assert_eq!(backup.len() as u64, snapshot.len);
    member.shutdown().await;
    let member = open(directory.path()).await;
    assert!(read_all(&member, RecordSelector::After(Position::ZERO)).await == all);
    let stream_a = read_all(&member, RecordSelector::Last("a".into())).await;
    assert!(stream_a.iter().eq(all.iter().rev().filter(|record| *record.stream == *b"a")));
    member.shutdown().await;

    let other = tempfile::tempdir().expect("a directory");
    let file = other.path().join("backup");
    std::fs::write(&file, backup).expect("write to temp dir");
    let backup = synod_member::read_backup(&file).expect("read backup");
    let cluster = InitialCluster::parse("new", "n1=http://127.0.0.1:1").expect("a cluster");
    let bootstrap = cluster.bootstrap_config("n1").expect("n1 is listed");
    synod_member::restore(&other.path().join("data"), backup, bootstrap)
        .expect("write to temp dir");
    let member = open(other.path()).await;
    append(&member, "a", "after".into()).await;
    let restored = read_all(&member, RecordSelector::After(Position::ZERO)).await;
    assert!(restored[..60] == all && restored.len() == 61);
    assert_eq!(restored[60].revision.get(), 31);
    member.shutdown().await;
}
