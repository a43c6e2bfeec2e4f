//! Who takes the events of a service.

use std::sync::Arc;

use synod_jobs::{InstanceReport, ServiceStatus};
use synod_placement::Phase;

/// Who takes the events of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Consumers {
    /// The highest serial of an instance that is ready, but for those that follow one which ended by itself: an event
    /// that ends its service must not do so again at once.
    pub(crate) newest_serial: u64,
    /// The ids of those that run.
    pub(crate) running: Arc<[String]>,
}

impl Consumers {
    pub(crate) fn from_status(service: &ServiceStatus) -> Self {
        let instances = service
            .serving()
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

/// The id of an instance that has not ended, be it yet to start.
pub(crate) fn live_instance_id(report: &InstanceReport) -> Option<String> {
    let has_exited = report.status.as_ref().is_some_and(|status| status.phase == Phase::Exited);
    (!has_exited).then(|| report.instance.id.clone())
}
