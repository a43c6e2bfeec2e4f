//! Dependencies between an app's services, as reported by the daemon.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use synod_jobs::AppStatus;

/// Sorts each service before its dependencies, which is the order for stop requests. A service
/// stays up for a dependent's last requests only if that dependent is already marked as stopping.
pub(crate) fn sort_dependents_first(app: &AppStatus, services: &mut [String]) {
    // A dependent has more transitive dependencies than any service that it needs.
    services.sort_by_key(|service| Reverse(transitive_needs(app, service).len()));
}

/// Returns the services that `service` depends on, directly or indirectly.
pub(crate) fn transitive_needs<'a>(app: &'a AppStatus, service: &str) -> BTreeSet<&'a str> {
    let needs = |name: &str| {
        let found = app.services.iter().find(|service| service.name == name);
        found.into_iter().flat_map(|service| &service.needs).map(|need| need.service.as_str())
    };
    let mut all = BTreeSet::new();
    let mut stack: Vec<&str> = needs(service).collect();
    while let Some(name) = stack.pop() {
        if all.insert(name) {
            stack.extend(needs(name));
        }
    }
    all
}
