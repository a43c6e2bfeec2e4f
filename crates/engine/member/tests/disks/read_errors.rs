//! Tests recovery from unreadable sectors.

use std::error::Error as _;
use std::path::Path;

use synod_member::{Member, OpenMemberError};

use crate::cluster::InProcessCluster;
use crate::disk::{FileSystem, LoopDisk};
use crate::sync_errors::{first_segment, segments};
use crate::{AckedWrites, options, put, runtime};

/// Makes the first log segment unreadable after its first 512 KiB.
fn break_first_segment(disk: &mut LoopDisk, directory: &Path) {
    let extent = disk.extents(&first_segment(directory))[0];
    disk.remount();
    disk.fail_reads_from(extent.physical + (512 << 10));
}

pub(crate) fn sole_voter_fails_to_open(file_system: FileSystem) {
    let mut disk = LoopDisk::new(file_system);
    disk.fill_except_ends();
    let directory = disk.path().join("data");
    runtime().block_on(async {
        let member = Member::open(options(&directory)).unwrap();
        for n in 0..30 {
            put(&member.store(), &n.to_string(), 45_000).await.unwrap();
        }
        member.shutdown().await;
        break_first_segment(&mut disk, &directory);
        let error = Member::open(options(&directory)).expect_err("acknowledged entries are gone");
        assert!(matches!(error, OpenMemberError::Data { .. }), "{error}");
        let text = error.source().unwrap().to_string();
        let (file, offset) = (first_segment(&directory), (512 << 10).to_string());
        let name = file.file_name().unwrap().to_str().unwrap();
        assert!(
            text.contains(name) && text.contains(&offset) && text.contains("can't read"),
            "{text}"
        );
    });
}

pub(crate) fn voter_recovers_from_peers(file_system: FileSystem) {
    let mut disk = LoopDisk::new(file_system);
    disk.fill_except_ends();
    let directory = disk.path().join("data");
    runtime().block_on(async {
        let mut cluster = InProcessCluster::new(&directory).await;
        let mut acknowledged = AckedWrites::new();
        for n in 0..120 {
            if n == 30 {
                // Place the next segment before the first on the disk. Otherwise it would become
                // unreadable too, along with the term and vote, which no peer can restore.
                disk.free_head();
            }
            cluster.write(&n.to_string(), 45_000).await;
            acknowledged.insert(n.to_string(), 45_000);
        }
        cluster.wait_for_convergence().await;
        cluster.stop_last().await;
        break_first_segment(&mut disk, &directory);
        let segments = segments(&directory);
        let [first, .., last] = &segments[..] else { panic!("{segments:?}") };
        assert!(disk.extents(last)[0].physical < disk.extents(first)[0].physical, "{segments:?}");
        cluster.start_last();
        cluster.write("later", 1).await;
        acknowledged.insert("later".into(), 1);
        cluster.wait_for_convergence().await;
        cluster.assert_last_contains(&acknowledged).await;
        cluster.stop().await;
    });
}
