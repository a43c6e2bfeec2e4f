//! What is delivered while read models are rebuilt.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use synod_jobs::{InstanceReport, ServiceStatus};
use synod_spec::{App, Listener};

use crate::rebuild_subscription::beside;
use crate::scene::Scene;
use crate::staff::{Staff, present};

/// The app and its services as they stand now.
pub(super) fn scene(app: &App, services: &[ServiceStatus], ripe: &BTreeSet<String>) -> Scene {
    let staff = services.iter().map(|service| (service.name.clone(), Staff::of(service)));
    let present = services.iter().flat_map(|service| service.instances.iter().filter_map(present));
    let (staff, present) = (staff.collect(), Arc::new(present.collect()));
    Scene { app: Arc::new(arrange(app, services, ripe)), staff, present }
}

/// The app with the subscriptions that are served now. `ripe` are the services whose next directory lacks only what
/// the present one was told last: that one is told nothing more.
///
/// Nor is anybody while two directories take requests: which of the two an event would reach is left to the gateway.
fn arrange(app: &App, services: &[ServiceStatus], ripe: &BTreeSet<String>) -> App {
    let mut arranged = app.clone();
    for own in app.subscriptions.values() {
        let Some(to) = &own.to else { continue };
        let Some(service) = services.iter().find(|service| service.name == to.service) else {
            continue;
        };
        if let Some(directory) = service.directories.next {
            let beside = beside(own, directory, standby(service, directory, to));
            arranged.subscriptions.insert(beside.name.clone(), beside);
        }
        if ripe.contains(&service.name) || has_two(service) {
            arranged.subscriptions.remove(&own.name);
        }
    }
    arranged
}

/// Where the instance that fills the directory takes events.
fn standby(service: &ServiceStatus, directory: u32, to: &Listener) -> Option<SocketAddr> {
    let filling = service.instances.iter().filter(|one| one.instance.directory == directory);
    filling.filter_map(|one| one.status.as_ref()).find_map(|status| {
        let port = status.ports.get(&to.port)?;
        Some(SocketAddr::new(status.standby?, *port))
    })
}

/// Whether requests may still reach an instance of a directory that was current before.
fn has_two(service: &ServiceStatus) -> bool {
    let current = service.directories.current;
    service.instances.iter().any(|InstanceReport { instance, status }| {
        let observed = synod_placement::ObservedInstance { instance, status: status.as_ref() };
        instance.directory < current && observed.may_serve()
    })
}
