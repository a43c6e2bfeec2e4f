//! Lists running instances without a daemon.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use synod_shim::InstanceDirectory;

use super::has_shim;
use crate::assignment_record::AssignmentRecord;

/// A running instance, as recorded in its directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunningInstance {
    pub app: String,
    pub service: String,
    pub id: String,
    pub slot: u32,
    /// The job version that the instance runs.
    pub version: String,
    /// The digests of the instance's image and artifact.
    pub digests: Vec<String>,
    pub pid: u32,
    /// Port numbers by name.
    pub ports: BTreeMap<String, u16>,
    /// The creation time, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// The start time, in milliseconds since the Unix epoch.
    pub started_ms: u64,
}

/// Returns the instances running on this node, sorted by app, service and slot. Skips those whose
/// records cannot be read.
///
/// # Errors
/// Fails if the data directory cannot be read.
pub fn running(data_dir: &Path) -> io::Result<Vec<RunningInstance>> {
    let directories = InstanceDirectory::all(data_dir)?;
    let mut instances: Vec<RunningInstance> = directories
        .iter()
        .filter(|directory| has_shim(directory))
        .filter_map(read_instance)
        .collect();
    let order = |instance: &RunningInstance| {
        (instance.app.clone(), instance.service.clone(), instance.slot, instance.created_ms)
    };
    instances.sort_unstable_by_key(order);
    Ok(instances)
}

fn read_instance(directory: &InstanceDirectory) -> Option<RunningInstance> {
    let record: AssignmentRecord = directory.assignment().ok()??;
    let start = directory.start_record().ok()??;
    Some(RunningInstance {
        digests: record.service.digests().map(str::to_owned).collect(),
        app: record.app,
        service: record.service.name,
        id: record.instance,
        slot: record.slot,
        version: record.version,
        pid: start.instance.pid,
        ports: record.ports,
        created_ms: record.created_ms,
        started_ms: start.started_ms,
    })
}
