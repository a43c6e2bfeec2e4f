//! Listing the instances that run, without a daemon.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use synod_shim::InstanceDirectory;

use super::has_shim;
use crate::assignment_record::AssignmentRecord;

/// An instance that runs, as the files of its directory tell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunningInstance {
    pub app: String,
    pub service: String,
    /// The instance's id.
    pub id: String,
    pub slot: u32,
    /// The job's version that it runs.
    pub version: String,
    /// Its process id.
    pub pid: u32,
    /// The number of each of its ports, by name.
    pub ports: BTreeMap<String, u16>,
    /// When it was made, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// When it was started, in milliseconds since the Unix epoch.
    pub started_ms: u64,
}

/// The instances that run on this node, by app, service and slot. One whose files can't be read is left out.
///
/// # Errors
/// When the data directory can't be read.
pub fn running(data_dir: &Path) -> io::Result<Vec<RunningInstance>> {
    let directories = InstanceDirectory::all(data_dir)?;
    let mut instances: Vec<RunningInstance> =
        directories.iter().filter(|directory| has_shim(directory)).filter_map(read).collect();
    let order = |instance: &RunningInstance| {
        (instance.app.clone(), instance.service.clone(), instance.slot, instance.created_ms)
    };
    instances.sort_unstable_by_key(order);
    Ok(instances)
}

fn read(directory: &InstanceDirectory) -> Option<RunningInstance> {
    let record: AssignmentRecord = directory.assignment().ok()??;
    let start = directory.start_record().ok()??;
    Some(RunningInstance {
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
