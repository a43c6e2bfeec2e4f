//! Hands a fixed port from one service of an app to another. The new owner waits, and the current
//! holder stops once the port is the new owner's only blocker.

use std::collections::BTreeSet;

use synod_placement::{Desired, Instance, Job, ObservedInstance, PortHolder};

use crate::mirror::MirroredApp;

/// Returns the current holders of the ports that `job` needs.
pub(super) fn port_holders(state: &MirroredApp, job: &Job) -> Vec<PortHolder> {
    let instances = state.instances.values().map(|stored| {
        let instance = &*stored.value;
        let observed = ObservedInstance { instance, status: state.statuses.get(&instance.id) };
        (observed, state.jobs.get(&instance.service).map(|job| &*job.value))
    });
    PortHolder::find_all(job, instances)
}

/// Returns the ports of `service` that are the only blocker of another service's instance.
pub(super) fn ports_to_release(state: &MirroredApp, service: &str) -> Vec<u16> {
    let mut claimed = Vec::new();
    for waiting in waiting_instances(state) {
        let Some(job) = state.jobs.get(&waiting.service) else { continue };
        claimed.extend(PortHolder::ports_to_release(
            &port_holders(state, &job.value),
            waiting,
            service,
        ));
    }
    claimed
}

/// Returns the services that wait for a port, and the services that hold those ports.
pub(super) fn affected_services(state: &MirroredApp) -> BTreeSet<String> {
    let mut services = BTreeSet::new();
    for waiting in waiting_instances(state) {
        let job = state.jobs.get(&waiting.service);
        let holders = job.map(|job| port_holders(state, &job.value)).unwrap_or_default();
        services.extend(holders.into_iter().map(|holder| holder.service));
        services.insert(waiting.service.clone());
    }
    services
}

fn waiting_instances(state: &MirroredApp) -> impl Iterator<Item = &Instance> {
    let held = state.instances.values().map(|instance| &*instance.value);
    held.filter(|instance| instance.desired == Desired::Hold && PortHolder::blocks(instance))
}
