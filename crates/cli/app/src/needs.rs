//! Dependencies between an app's services, as reported by the daemon.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use synod_jobs::AppStatus;

/// Sorts each service before its dependencies. A stopping service waits only for dependents that
/// are already marked as stopping, and must stay up for their last requests.
pub(crate) fn sort_dependents_first(app: &AppStatus, services: &mut [String]) {
    // A dependent has more transitive dependencies than any service that it needs.
    services.sort_by_key(|service| Reverse(transitive_needs(app, service).len()));
}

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
