//! Tests that data directories of every released format still open.
//!
//! Setting `SYNOD_REWRITE` regenerates the directory of the current format. A released format's
//! directory must never change; add a new directory for a new format.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use synod_member::{InitialCluster, Member, MemberOptions};
use synod_store::{Cluster, DeleteRange, KeyRange, LeaseId, Op, SYNOD, Store, Txn};

use crate::support::{get_value, put};

/// Directories by format, each with the digest of its state.
const FORMATS: &[&str] = &["format-3"];

fn testdata(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata").join(name)
}

fn small_options(directory: &Path) -> MemberOptions {
    let mut options = MemberOptions::new(directory);
    options.replica.segment_bytes = 16 << 10;
    let cluster = InitialCluster::parse("golden", "n1=http://127.0.0.1:2380").unwrap();
    options.bootstrap = Some(cluster.bootstrap_config("n1").unwrap());
    options
}

/// Writes a directory that contains every kind of data.
async fn write_golden(directory: &Path) {
    let member = Member::open(small_options(directory)).unwrap();
    let store = member.store();
    store.create_keyspace("other", 1 << 20).await.unwrap();
    store.lease_grant(Some(LeaseId::new(7)), Duration::from_secs(3600)).await.unwrap();
    for n in 0..10 {
        put(&store, &format!("key-{n}"), "before the snapshot").await.unwrap();
    }
    store.snapshot().await.unwrap();
    put(&store, "key-1", "after it").await.unwrap();
    let delete = DeleteRange::new(SYNOD, KeyRange::key("key-2"));
    store.txn(Txn::new(vec![Op::Delete(delete)])).await.unwrap();
    let digest = member.cluster().status().await.unwrap().digest;
    member.shutdown().await;
    fs::write(directory.join("digest"), digest.to_string()).unwrap();
    fs::remove_file(directory.join("lock")).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn directories_of_all_formats_open() {
    let newest = testdata(FORMATS[FORMATS.len() - 1]);
    if std::env::var_os("SYNOD_REWRITE").is_some() {
        let _ = fs::remove_dir_all(&newest);
        write_golden(&newest).await;
    }
    for format in FORMATS {
        let directory = tempfile::tempdir().unwrap();
        for entry in fs::read_dir(testdata(format)).expect("read golden directory") {
            let entry = entry.unwrap();
            fs::copy(entry.path(), directory.path().join(entry.file_name())).unwrap();
        }
        let member = Member::open(small_options(directory.path())).expect(format);
        let store = member.store();
        assert_eq!(get_value(&store, "key-0").await.as_deref(), Some("before the snapshot"));
        assert_eq!(get_value(&store, "key-1").await.as_deref(), Some("after it"));
        assert_eq!(get_value(&store, "key-2").await, None);
        assert_eq!(store.lease_status(LeaseId::new(7)).await.unwrap().ttl.as_secs(), 3600);
        let digest = member.cluster().status().await.unwrap().digest.to_string();
        assert_eq!(digest, fs::read_to_string(directory.path().join("digest")).unwrap());
        member.shutdown().await;
    }
}
