//! The annotations that tie objects and Pods to a job.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use synod_placement::Job;
use synod_registry::RegisteredPort;

/// Holds the [`digest`] of an object as Synod last applied it.
pub(crate) const DIGEST_ANNOTATION: &str = "synod/digest";
/// Holds a [`PodStamp`] as JSON.
pub(crate) const STAMP_ANNOTATION: &str = "synod/job";

/// The facts of a job that its Pods need after the job has changed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PodStamp {
    pub(crate) version: String,
    pub(crate) restart_nonce: u64,
    /// The digest of the Pod template, which can change within a version.
    pub(crate) template: String,
    pub(crate) ports: BTreeMap<String, RegisteredPort>,
}

impl PodStamp {
    /// Reads the stamp of a Pod or a Pod template.
    pub(crate) fn read(pod: &Value) -> Option<Self> {
        serde_json::from_str(pod["metadata"]["annotations"][STAMP_ANNOTATION].as_str()?).ok()
    }

    pub(crate) fn is_current(&self, job: &Job) -> bool {
        self.version == job.version && self.restart_nonce == job.restart_nonce
    }
}

pub(crate) fn digest(value: &Value) -> String {
    format!("{:016x}", synod_base::checksum(0, value.to_string().as_bytes()))
}
