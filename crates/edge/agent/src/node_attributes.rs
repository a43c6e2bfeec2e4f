//! The facts about this machine that placement uses.

use synod_oci::Platform;
use synod_placement::Node;

/// Returns the node's architecture, size and release. A size that is unknown is omitted.
///
/// Outside a cluster, the architecture keeps the spelling of earlier releases, such as `x86_64`.
pub(crate) fn machine_attributes(is_cluster: bool) -> impl Iterator<Item = (String, String)> {
    let architecture =
        if is_cluster { Platform::host().architecture } else { std::env::consts::ARCH.to_owned() };
    let cores = std::thread::available_parallelism().ok();
    let attributes = [
        (Node::ARCHITECTURE, Some(architecture)),
        (Node::CPU_MILLIS, cores.map(|cores| (cores.get() * 1000).to_string())),
        (Node::MEMORY_BYTES, total_memory().map(|bytes| bytes.to_string())),
        (Node::VERSION, Some(env!("CARGO_PKG_VERSION").to_owned())),
        (Node::JOB_FORMAT, Some(synod_jobs::format::NEWEST_FORMAT.to_string())),
    ];
    attributes.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)))
}

fn total_memory() -> Option<u64> {
    let meminfo = std::fs::read_to_string("/proc/meminfo").ok()?;
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let bytes = total.split_whitespace().next()?.parse::<u64>().ok()? * 1024;
    // This file exists if the node itself is a container.
    let limit = std::fs::read_to_string("/sys/fs/cgroup/memory.max").unwrap_or_default();
    Some(limit.trim().parse().map_or(bytes, |limit| bytes.min(limit)))
}
