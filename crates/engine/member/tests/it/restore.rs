//! Tests bootstrapping a new cluster from a backup.

use std::fs;

use synod_member::{
    InitialCluster, Member, MemberAnnouncement, RestoreError, read_backup, restore,
};
use synod_store::{Cluster, Consistency, NewMember};

use crate::support::{get_value, open, options, put};

/// Regression test for etcd #20071 and #20896 (E17 in `etcd-bugs.md`): a restored cluster kept its
/// old members.
#[tokio::test(flavor = "multi_thread")]
async fn restore_creates_new_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let old = open(directory.path());
    old.announce(MemberAnnouncement { name: "old".into(), ..MemberAnnouncement::default() });
    while old.cluster().members(Consistency::Linearizable).await.unwrap()[0].name.is_empty() {
        tokio::task::yield_now().await;
    }
    let mut last_revision = put(&old.store(), "key", "value").await.unwrap();
    for n in 0..100 {
        last_revision = put(&old.store(), &format!("key-{n}"), &"x".repeat(1000)).await.unwrap();
    }
    // This learner never starts.
    let learner = NewMember { peer_urls: vec!["http://127.0.0.1:3".into()], is_learner: true };
    let learner = old.cluster().add_member(learner).await.unwrap().id;
    let mut snapshot = old.cluster().snapshot().await.unwrap();
    let mut bytes = Vec::new();
    while let Some(part) = snapshot.parts.recv().await {
        bytes.extend_from_slice(&part.unwrap());
    }
    let file = directory.path().join("backup");
    fs::write(&file, &bytes).unwrap();
    // Pad and hash the file as `etcdctl snapshot save` does.
    let saved = directory.path().join("saved");
    bytes.resize(bytes.len().next_multiple_of(512), 0);
    bytes.extend(synod_crypto::sha256(&bytes));
    fs::write(&saved, &bytes).unwrap();
    assert_eq!(read_backup(&saved).unwrap().digest(), read_backup(&file).unwrap().digest());
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&saved, &bytes).unwrap();
    assert!(read_backup(&saved).is_err());

    let backup = |skipped| {
        let mut backup = read_backup(&file).unwrap();
        assert_eq!(backup.cluster(), old.identity().cluster);
        backup.skip_revisions(skipped);
        backup
    };
    let cluster = InitialCluster::parse("new", "n1=http://127.0.0.1:1").unwrap();
    let bootstrap = cluster.bootstrap_config("n1").unwrap();
    let path = directory.path().join("new/data");
    restore(&path, backup(1000), bootstrap.clone()).unwrap();
    let again = restore(&path, backup(0), bootstrap.clone());
    assert!(matches!(again, Err(RestoreError::NotEmpty)), "{again:?}");

    let new_peer_url = "http://127.0.0.1:2";
    for _ in 0..2 {
        let new = Member::open(options(&directory.path().join("new"))).unwrap();
        new.announce(MemberAnnouncement {
            name: "n1".into(),
            peer_urls: vec![new_peer_url.into()],
            ..MemberAnnouncement::default()
        });
        assert_eq!(new.identity(), bootstrap.identity());
        let members = new.cluster().members(Consistency::Linearizable).await.unwrap();
        let ids: Vec<_> = members.iter().map(|info| info.id).collect();
        assert_eq!(ids, [bootstrap.identity().member]);
        assert_eq!(get_value(&new.store(), "key").await.as_deref(), Some("value"));
        let next = put(&new.store(), "next", "value").await.unwrap();
        assert!(next.get() > last_revision.get() + 1000, "{next} comes after {last_revision}");
        let read_peers_file = || fs::read_to_string(path.join("peers.json")).unwrap();
        while !read_peers_file().contains(new_peer_url) {
            tokio::task::yield_now().await;
        }
        for old in [old.identity().member, learner].map(|id| id.to_string()) {
            assert!(
                !read_peers_file().contains(&old),
                "{old} is still in peers.json: {}",
                read_peers_file()
            );
        }
        new.shutdown().await;
    }
}
