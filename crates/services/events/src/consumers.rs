//! The instances that consume a service's events.

use std::sync::Arc;

use synod_jobs::{InstanceReport, ServiceStatus};
use synod_placement::Phase;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Consumers {
    /// The highest serial number of a ready instance. An increase signals an update, after which
    /// failed events are retried at once. Restarts after a crash do not count, so that an event
    /// that crashes its service keeps its backoff.
    pub(crate) newest_serial: u64,
    /// The ids of the running instances.
    pub(crate) running: Arc<[String]>,
}

impl Consumers {
    pub(crate) fn from_status(service: &ServiceStatus) -> Self {
        let instances = service
            .serving_instances()
            .filter_map(|report| Some((&report.instance, report.status.as_ref()?)));
        let instances: Vec<_> =
            instances.filter(|(_, status)| status.phase != Phase::Exited).collect();
        let ready =
            instances.iter().filter(|(instance, status)| status.ready && instance.restarts == 0);
        Self {
            newest_serial: ready.map(|(instance, _)| instance.serial()).max().unwrap_or_default(),
            running: instances.iter().map(|(instance, _)| instance.id.clone()).collect(),
        }
    }
}

/// Returns the id of an instance unless it has exited. An instance that has yet to start counts as
/// live.
pub(crate) fn live_instance_id(report: &InstanceReport) -> Option<String> {
    let has_exited = report.status.as_ref().is_some_and(|status| status.phase == Phase::Exited);
    (!has_exited).then(|| report.instance.id.clone())
}
