//! The agent's on-disk record of a started instance.
//!
//! The next agent adopts the instance from this record, after an upgrade or a downgrade. So the
//! format stays compatible with the first release: new fields must have a default and be safe to
//! ignore.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};
use synod_jobs::Assignment;
use synod_spec::Service;

use crate::process_set::ProcessSet;

/// The data needed to adopt an instance after a restart, or to clean up after its shim is lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AssignmentRecord {
    pub(crate) app: String,
    /// The instance's id.
    pub(crate) instance: String,
    pub(crate) slot: u32,
    /// The number of its data directory, if the service has data.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) directory: u32,
    /// The creation time, which distinguishes instances with the same id.
    pub(crate) created_ms: u64,
    /// The service as it was started. With an artifact, `dir` is the stored copy.
    #[serde(with = "synod_jobs::format")]
    pub(crate) service: Service,
    pub(crate) version: String,
    pub(crate) ports: BTreeMap<String, u16>,
    /// The virtual address of a container with a private network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) address: Option<Ipv4Addr>,
    /// Flattened for compatibility with the first release.
    #[serde(flatten)]
    pub(crate) processes: ProcessSet,
}

fn is_zero(directory: &u32) -> bool {
    *directory == 0
}

impl AssignmentRecord {
    pub(crate) fn new(
        assignment: &Assignment,
        ports: BTreeMap<String, u16>,
        processes: ProcessSet,
    ) -> Self {
        let instance = &assignment.instance;
        Self {
            app: instance.app.clone(),
            instance: instance.id.clone(),
            slot: instance.slot,
            directory: instance.directory,
            created_ms: instance.created_ms,
            service: assignment.job.spec.clone(),
            version: instance.version.clone(),
            ports,
            address: None,
            processes,
        }
    }
}
