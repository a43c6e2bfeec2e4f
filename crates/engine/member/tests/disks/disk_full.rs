//! Tests a disk with no space for the next log segment.

use std::time::{Duration, Instant};

use synod_keyspace::HistoryBudget;
use synod_member::Member;

use crate::disk::{FileSystem, LoopDisk};
use crate::{AckedWrites, assert_recovers, options, put, runtime};

const VALUE_LEN: usize = 45_000;

/// A write that takes this long is assumed to be waiting for disk space. The log itself gives up
/// only after a minute.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);

/// Enough for a snapshot and not for a segment.
const FREE_BYTES: u64 = 3 << 20;

/// A failed segment allocation must not keep the remaining space, because the snapshot that frees
/// older segments needs it.
pub(crate) fn snapshot_frees_space_for_log(file_system: FileSystem) {
    let disk = LoopDisk::new(file_system);
    let directory = disk.path().join("data");
    let mut acknowledged = AckedWrites::new();
    runtime().block_on(async {
        let mut options = options(&directory);
        options.replica.history =
            HistoryBudget { bytes: 1 << 20, revisions_min: 1, ..HistoryBudget::default() };
        let member = Member::open(options).unwrap();
        for n in 0..600 {
            // By then the log has several segments.
            if n == 300 {
                disk.fill_except(FREE_BYTES);
            }
            let key = format!("key-{}", n % 10);
            put(&member.store(), &key, VALUE_LEN + n).await.expect("write on a nearly full disk");
            acknowledged.insert(key, VALUE_LEN + n);
        }
        member.shutdown().await;
        // Startup writes only to space that is already allocated.
        disk.fill_except(0);
        assert_recovers(&directory, &acknowledged).await;
    });
}

/// Only an operator can free space here, and may want to stop the member first.
pub(crate) fn shuts_down_while_waiting_for_space(file_system: FileSystem) {
    let disk = LoopDisk::new(file_system);
    runtime().block_on(async {
        let member = Member::open(options(&disk.path().join("data"))).unwrap();
        put(&member.store(), "first", VALUE_LEN).await.unwrap();
        disk.fill_except(0);
        let store = member.store();
        while tokio::time::timeout(STALL_TIMEOUT, put(&store, "next", VALUE_LEN)).await.is_ok() {}
        let shutdown_started = Instant::now();
        member.shutdown().await;
        assert!(
            shutdown_started.elapsed() < Duration::from_secs(30),
            "it took {:?}",
            shutdown_started.elapsed()
        );
    });
}
