//! Fixed ports that move from one service of an app to another.

use std::fmt;

use crate::{Instance, Job, JobState, ObservedInstance};

/// A fixed port of a service that an instance of another one still has. It does not want it any more: the
/// services of an app have no fixed port in common.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortHolder {
    pub number: u16,
    pub service: String,
}

/// Between the port and its holder in the reason of whoever waits.
const HOLDER_SEPARATOR: &str = " still belongs to ";

impl PortHolder {
    /// Who has ports that `job` is to have, among the instances of its app. Each of those comes with its own job,
    /// if that is still there.
    #[must_use]
    pub fn find_all<'a>(
        job: &Job,
        instances: impl Iterator<Item = (ObservedInstance<'a>, Option<&'a Job>)>,
    ) -> Vec<Self> {
        let fixed: Vec<u16> = job.spec.ports.iter().filter_map(|port| port.number).collect();
        if fixed.is_empty() {
            return Vec::new();
        }
        let others = instances.filter(|(ObservedInstance { instance, .. }, other_job)| {
            instance.service != job.spec.name && is_outdated(instance, *other_job)
        });
        let held = others.flat_map(|(ObservedInstance { instance, status }, _)| {
            let status = status.filter(|status| status.exit.is_none());
            let numbers = status.into_iter().flat_map(|status| status.ports.values().copied());
            numbers.map(|number| Self { number, service: instance.service.clone() })
        });
        held.filter(|holder| fixed.contains(&holder.number)).collect()
    }

    /// The ports that `service` has to give up for a held instance: none unless that waits for `holders` alone.
    #[must_use]
    pub fn ports_to_release(holders: &[Self], held: &Instance, service: &str) -> Vec<u16> {
        let reasons: Vec<_> = holders.iter().map(ToString::to_string).collect();
        if held.wait_reasons != reasons {
            return Vec::new();
        }
        let own = holders.iter().filter(|holder| holder.service == service);
        own.map(|holder| holder.number).collect()
    }

    /// Whether such a port keeps a held instance, as its reasons say.
    #[must_use]
    pub fn blocks(held: &Instance) -> bool {
        held.wait_reasons
            .iter()
            .any(|reason| reason.starts_with("port ") && reason.contains(HOLDER_SEPARATOR))
    }
}

impl fmt::Display for PortHolder {
    /// Why an instance that is to have the port waits.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "port {}{HOLDER_SEPARATOR}{}", self.number, self.service)
    }
}

/// Whether an instance is not what its job asks for now.
fn is_outdated(instance: &Instance, job: Option<&Job>) -> bool {
    job.is_none_or(|job| {
        let is_current =
            instance.version == job.version && instance.restart_nonce == job.restart_nonce;
        job.state != JobState::Run || !is_current
    })
}
