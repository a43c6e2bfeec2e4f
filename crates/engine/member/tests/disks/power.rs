//! Tests recovery from power cuts.

use std::thread;
use std::time::Duration;

use synod_member::Member;

use crate::disk::{FileSystem, LoopDisk};
use crate::{AckedWrites, assert_recovers, options, put, runtime};

/// A partly initialized directory must open, whichever step the power cut interrupts.
pub(crate) fn cut_during_first_start(file_system: FileSystem) {
    let mut disk = LoopDisk::new(file_system);
    let runtime = runtime();
    for round in 0..24_u64 {
        let directory = disk.path().join(format!("round-{round}/data"));
        let mut acknowledged = AckedWrites::new();
        thread::scope(|scope| {
            scope.spawn(|| {
                thread::sleep(Duration::from_micros(round * 400));
                disk.cut_power();
            });
            // Any write that is acknowledged before the cut must survive.
            runtime.block_on(async {
                let Ok(member) = Member::open(options(&directory)) else { return };
                for n in 0.. {
                    if put(&member.store(), &n.to_string(), 100).await.is_err() {
                        break;
                    }
                    acknowledged.insert(n.to_string(), 100);
                }
                member.shutdown().await;
            });
        });
        disk.remount();
        runtime.block_on(assert_recovers(&directory, &acknowledged));
    }
}

pub(crate) fn cut_under_load(file_system: FileSystem) {
    let mut disk = LoopDisk::new(file_system);
    let directory = disk.path().join("data");
    let (runtime, mut acknowledged) = (runtime(), AckedWrites::new());
    for round in 0..8_u64 {
        let acked_keys = runtime.block_on(async {
            let mut options = options(&directory);
            options.replica.segment_bytes = 256 << 10;
            options.replica.snapshot_after_bytes = 1 << 20;
            let member = Member::open(options).unwrap();
            let writers = (0..4).map(|writer| {
                let store = member.store();
                tokio::spawn(async move {
                    let mut acked_keys = Vec::new();
                    for n in 0.. {
                        let key = format!("{round}-{writer}-{n}");
                        if put(&store, &key, 1000).await.is_err() {
                            return acked_keys;
                        }
                        acked_keys.push(key);
                    }
                    unreachable!("writes fail after the power cut")
                })
            });
            let writers: Vec<_> = writers.collect();
            tokio::time::sleep(Duration::from_millis(100 + 40 * round)).await;
            tokio::task::block_in_place(|| disk.cut_power());
            let mut acked_keys = Vec::new();
            for writer in writers {
                acked_keys.append(&mut writer.await.unwrap());
            }
            member.shutdown().await;
            acked_keys
        });
        assert!(!acked_keys.is_empty());
        acknowledged.extend(acked_keys.into_iter().map(|key| (key, 1000)));
        disk.remount();
        runtime.block_on(assert_recovers(&directory, &acknowledged));
    }
}
