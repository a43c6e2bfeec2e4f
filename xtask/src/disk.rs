//! What the members write to.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Instant;

use anyhow::ensure;

/// File systems without a disk, by the number that the kernel gives them: tmpfs and ramfs.
const IN_MEMORY: [u64; 2] = [0x0102_1994, 0x8584_58f6];

/// Refuses a folder where a sync costs nothing: the figures would say nothing.
pub(crate) fn ensure_on_disk(dir: &Path) -> anyhow::Result<()> {
    let kind = rustix::fs::statfs(dir)?.f_type as u64;
    let parent = dir.parent().unwrap_or(dir).display();
    ensure!(
        !IN_MEMORY.contains(&kind),
        "{parent} lies in memory: name a folder on a disk by --dir"
    );
    Ok(())
}

/// How long a sync of 4 KiB takes here.
pub(crate) fn sync_times(dir: &Path) -> anyhow::Result<String> {
    const COUNT: usize = 300;
    let file = File::create(dir.join("sync"))?;
    // As in a log whose segments exist already: no sync has to write down a new length.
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
