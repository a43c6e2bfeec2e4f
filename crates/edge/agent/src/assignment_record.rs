//! What the agent keeps on disk of an instance that it started.
//!
//! The next agent takes the instance up by this record, whether it is of a later release or, after a
//! step back, of an earlier one. So it stays as the first release wrote it; fields are only added, with
//! a default, and whoever does not know them can do without.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use synod_jobs::Assignment;
use synod_spec::Service;

use crate::process_set::ProcessSet;

/// What was started, enough to take it up again after a restart, and to clean up after it when its
/// shim is gone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AssignmentRecord {
    pub(crate) app: String,
    /// The instance's id.
    pub(crate) instance: String,
    pub(crate) slot: u32,
    /// The number of the directory that it owns, if its service has data.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) directory: u32,
    /// When the instance was made; tells it from a later one of the same id.
    pub(crate) created_ms: u64,
    /// The service as it was started.
    #[serde(with = "synod_jobs::format")]
    pub(crate) service: Service,
    pub(crate) version: String,
    pub(crate) ports: BTreeMap<String, u16>,
    /// Flat, as the first release wrote it.
    #[serde(flatten)]
    pub(crate) processes: ProcessSet,
}

fn is_zero(directory: &u32) -> bool {
    *directory == 0
}

impl AssignmentRecord {
    /// The record of an instance that runs, or is about to, as it was assigned.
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
            processes,
        }
    }
}
