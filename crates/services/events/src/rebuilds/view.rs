//! Decides which subscriptions are served while read models are rebuilt.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use synod_jobs::{InstanceReport, ServiceStatus};
use synod_spec::{App, Listener};

use crate::app_view::DispatchView;
use crate::consumers::{Consumers, live_instance_id};
use crate::rebuild_subscription::rebuild_spec;

pub(super) fn build_view(
    app: &App,
    services: &[ServiceStatus],
    paused: &BTreeSet<String>,
    server: Option<&str>,
) -> DispatchView {
    let consumers =
        services.iter().map(|service| (service.name.clone(), Consumers::from_status(service)));
    let live_instances =
        services.iter().flat_map(|service| service.instances.iter().filter_map(live_instance_id));
    let (consumers, live_instances) = (consumers.collect(), Arc::new(live_instances.collect()));
    DispatchView {
        app: Arc::new(served_app(app, services, paused, server)),
        consumers,
        live_instances,
    }
}

/// Returns the app with the subscriptions to serve now, including those of rebuilds. `paused` lists
/// the services in a cutover, whose active instance receives no events.
///
/// A service also receives none while instances of two directories serve requests, because the
/// gateway could route an event to either.
fn served_app(
    app: &App,
    services: &[ServiceStatus],
    paused: &BTreeSet<String>,
    server: Option<&str>,
) -> App {
    let mut served = app.clone();
    for base in app.subscriptions.values() {
        let Some(to) = &base.to else { continue };
        let Some(service) = services.iter().find(|service| service.name == to.service) else {
            continue;
        };
        if let Some(directory) = service.directories.next {
            let rebuild =
                rebuild_spec(base, directory, find_standby(service, directory, to, server));
            served.subscriptions.insert(rebuild.name.clone(), rebuild);
        }
        if paused.contains(&service.name) || serves_old_directory(service) {
            served.subscriptions.remove(&base.name);
        }
    }
    served
}

/// Returns the address of the instance that builds `directory`, and its node unless that is `server`.
fn find_standby<'a>(
    service: &'a ServiceStatus,
    directory: u32,
    to: &Listener,
    server: Option<&str>,
) -> Option<(SocketAddr, Option<&'a str>)> {
    let mut standbys =
        service.instances.iter().filter(|report| report.instance.directory == directory);
    standbys.find_map(|report| {
        let (status, node) = (report.status.as_ref()?, report.instance.node.as_deref()?);
        let is_remote = server.is_some_and(|server| server != node);
        let port = status.ports.get(&to.port)?;
        Some((SocketAddr::new(status.standby_address?, *port), is_remote.then_some(node)))
    })
}

/// Returns whether requests may still reach an instance of an earlier directory.
fn serves_old_directory(service: &ServiceStatus) -> bool {
    let current = service.directories.current;
    service.instances.iter().any(|InstanceReport { instance, status }| {
        let observed = synod_placement::ObservedInstance { instance, status: status.as_ref() };
        instance.directory < current && observed.may_serve()
    })
}
