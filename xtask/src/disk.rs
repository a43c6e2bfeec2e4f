//! Checks and measures the disk that a benchmark writes to.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Instant;

use anyhow::ensure;

/// The `statfs` magic numbers of tmpfs and ramfs.
const IN_MEMORY_FS_TYPES: [u64; 2] = [0x0102_1994, 0x8584_58f6];

/// Rejects an in-memory file system, where syncs cost nothing and the results are meaningless.
pub(crate) fn ensure_on_disk(dir: &Path) -> anyhow::Result<()> {
    let kind = rustix::fs::statfs(dir)?.f_type as u64;
    let parent = dir.parent().unwrap_or(dir).display();
    ensure!(
        !IN_MEMORY_FS_TYPES.contains(&kind),
        "{parent} is on an in-memory file system; pass a directory on a disk with --dir"
    );
    Ok(())
}

/// Measures the latency of a synced 4 KiB write in `dir`.
pub(crate) fn sync_times(dir: &Path) -> anyhow::Result<String> {
    const COUNT: usize = 300;
    let file = File::create(dir.join("sync"))?;
    // Preallocate the file like a log segment, so that no sync has to update its length.
    file.write_all_at(&vec![1; COUNT * 4096], 0)?;
    file.sync_all()?;
    let mut latencies_ms = Vec::with_capacity(COUNT);
    for number in 0..COUNT {
        let started = Instant::now();
        file.write_all_at(&[2; 4096], (number * 4096) as u64)?;
        file.sync_data()?;
        latencies_ms.push(started.elapsed().as_secs_f64() * 1e3);
    }
    latencies_ms.sort_by(f64::total_cmp);
    Ok(format!(
        "fdatasync of 4 KiB: p50 {:.2} ms, p99 {:.2} ms",
        latencies_ms[COUNT / 2],
        latencies_ms[COUNT * 99 / 100]
    ))
}
