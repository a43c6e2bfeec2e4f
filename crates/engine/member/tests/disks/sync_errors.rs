//! Tests a sync that fails because the pool under the disk is full, as with thin provisioning.

use std::fs;
use std::path::{Path, PathBuf};

use synod_member::Member;

use crate::disk::{FileSystem, LoopDisk};
use crate::{AckedWrites, assert_recovers, options, put, runtime};

const VALUE_LEN: usize = 45_000;

/// After a failed sync, the kernel keeps the pages but marks them clean. A restarted member reads
/// them from the cache, and must make them durable before it acknowledges later writes.
pub(crate) fn restart_distrusts_page_cache(file_system: FileSystem) {
    let mut disk = LoopDisk::new(file_system);
    let directory = disk.path().join("data");
    let mut acknowledged = AckedWrites::new();
    runtime().block_on(async {
        let member = Member::open(options(&directory)).unwrap();
        put(&member.store(), "first", 1).await.unwrap();
        acknowledged.insert("first".into(), 1);
        // Fail a range of the current segment that the log has not reached yet.
        let segment = disk.extents(&first_segment(&directory))[0];
        disk.exhaust_pool(segment.physical + (1 << 20), 1 << 20);
        let failed = write_until_error(&member, "before", 60, &mut acknowledged).await;
        assert!(failed, "the pool is full");
        assert!(member.stopped().await.contains("sync failed"));
        member.shutdown().await;
        disk.free_pool();

        let member = Member::open(options(&directory)).unwrap();
        assert!(
            !write_until_error(&member, "after", 30, &mut acknowledged).await,
            "writes succeed once the pool is freed"
        );
        member.shutdown().await;
        disk.remount();
        assert_recovers(&directory, &acknowledged).await;
    });
}

/// Writes up to `count` values in sequence. Returns whether a write failed.
async fn write_until_error(
    member: &Member,
    prefix: &str,
    count: usize,
    acknowledged: &mut AckedWrites,
) -> bool {
    for n in 0..count {
        let key = format!("{prefix}-{n}");
        if put(&member.store(), &key, VALUE_LEN).await.is_err() {
            return true;
        }
        acknowledged.insert(key, VALUE_LEN);
    }
    false
}

pub(crate) fn first_segment(directory: &Path) -> PathBuf {
    segments(directory).swap_remove(0)
}

/// Returns all segments, oldest first.
pub(crate) fn segments(directory: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let is_segment = |path: &PathBuf| {
        path.file_name().unwrap().to_str().is_some_and(|name| name.starts_with("wal-"))
    };
    let mut segments: Vec<PathBuf> = files.filter(is_segment).collect();
    segments.sort();
    segments
}
