//! The disks that services write to.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use synod_api::NodeChecks;
use synod_diagnosis::DiskFacts;
use synod_spec::{Service, TemplateSegment};

/// Below this, a disk is nearly full and telemetry starts to be deleted.
const FREE_BYTES_MIN: u64 = 512 << 20;

#[must_use]
pub fn is_nearly_full(disk: &DiskFacts) -> bool {
    disk.free < FREE_BYTES_MIN && disk.free < disk.size / 10
}

/// Returns the directory that a service mainly writes to, and its name as `app/service`.
pub fn write_dir(app: &str, service: &Service) -> (PathBuf, String) {
    let data = service.data.as_ref().and_then(|data| match data.segments.first() {
        Some(TemplateSegment::Literal(path)) => Some(PathBuf::from(path)),
        _ => None,
    });
    let name = format!("{app}/{}", service.name);
    (data.unwrap_or_else(|| service.dir.clone()), name)
}

/// Groups the services' directories by file system.
pub fn group_by_disk(write_dirs: Vec<(PathBuf, String)>) -> Vec<DiskFacts> {
    let mut disks: BTreeMap<u64, DiskFacts> = BTreeMap::new();
    for (path, service) in write_dirs {
        // A directory that does not exist yet will be on its parent's disk.
        let Some(path) = path.ancestors().find(|path| path.exists()) else { continue };
        let Ok(device) = path.metadata().map(|metadata| metadata.dev()) else { continue };
        let Some(space) = synod_sys::file::disk_space(path) else { continue };
        let disk = disks.entry(device).or_insert_with(|| DiskFacts {
            path: mount_point(path, device).display().to_string(),
            free: space.free,
            size: space.size,
            services: Vec::new(),
        });
        disk.services.push(service);
    }
    disks.into_values().collect()
}

/// Returns the disk of each node's data directory.
#[must_use]
pub fn of_nodes(checks: &NodeChecks) -> Vec<DiskFacts> {
    let disks = checks.nodes.iter().filter_map(|(node, facts)| {
        let ((free, size), path) = (facts.disk?, format!("the data directory of {node}"));
        Some(DiskFacts { path, free, size, services: vec![format!("node {node}")] })
    });
    disks.collect()
}

/// Returns the topmost ancestor of `path` on the same device.
fn mount_point(path: &Path, device: u64) -> &Path {
    let is_same = |path: &&Path| path.metadata().is_ok_and(|metadata| metadata.dev() == device);
    path.ancestors().take_while(is_same).last().unwrap_or(path)
}
