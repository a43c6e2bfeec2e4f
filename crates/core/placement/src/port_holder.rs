//! Fixed ports that move from one service of an app to another.

use std::fmt;

use crate::{Instance, Job, JobState, ObservedInstance};

/// A service whose outdated instance still holds a fixed port that now belongs to another service.
/// Two services of an app never share a fixed port, so the holder must release it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortHolder {
    pub number: u16,
    pub service: String,
}

/// The text between the port and its holder in a wait reason.
const HOLDER_SEPARATOR: &str = " still belongs to ";

impl PortHolder {
    /// Finds the holders of `job`'s fixed ports among its app's instances. Each instance is paired
    /// with its own job, if that still exists.
    #[must_use]
    pub fn find_all<'a>(
        job: &Job,
        instances: impl Iterator<Item = (ObservedInstance<'a>, Option<&'a Job>)>,
    ) -> Vec<Self> {
        let fixed_ports: Vec<u16> = job.spec.fixed_host_ports().collect();
        if fixed_ports.is_empty() {
            return Vec::new();
        }
        let others = instances.filter(|(ObservedInstance { instance, .. }, other_job)| {
            instance.service != job.spec.name && is_outdated(instance, *other_job)
        });
        let holders = others.flat_map(|(ObservedInstance { instance, status }, _)| {
            let status = status.filter(|status| status.exit.is_none() && !status.has_private_ports);
            let numbers = status.into_iter().flat_map(|status| status.ports.values().copied());
            numbers.map(|number| Self { number, service: instance.service.clone() })
        });
        holders.filter(|holder| fixed_ports.contains(&holder.number)).collect()
    }

    /// Returns the ports that `service` must release so that `waiting` can start. The list is empty
    /// unless `holders` are the only thing blocking it.
    #[must_use]
    pub fn ports_to_release(holders: &[Self], waiting: &Instance, service: &str) -> Vec<u16> {
        let reasons: Vec<_> = holders.iter().map(ToString::to_string).collect();
        if waiting.wait_reasons != reasons {
            return Vec::new();
        }
        let service_holders = holders.iter().filter(|holder| holder.service == service);
        service_holders.map(|holder| holder.number).collect()
    }

    /// Returns whether a port holder is among the wait reasons of `waiting`.
    #[must_use]
    pub fn blocks(waiting: &Instance) -> bool {
        waiting
            .wait_reasons
            .iter()
            .any(|reason| reason.starts_with("port ") && reason.contains(HOLDER_SEPARATOR))
    }
}

impl fmt::Display for PortHolder {
    /// Writes the wait reason of the instance that needs the port.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "port {}{HOLDER_SEPARATOR}{}", self.number, self.service)
    }
}

/// Returns whether the instance no longer matches its job.
fn is_outdated(instance: &Instance, job: Option<&Job>) -> bool {
    job.is_none_or(|job| {
        let is_current =
            instance.version == job.version && instance.restart_nonce == job.restart_nonce;
        job.state != JobState::Run || !is_current
    })
}
