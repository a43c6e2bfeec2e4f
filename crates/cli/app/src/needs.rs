//! Which services of an app need which, as far as the daemon tells.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use synod_jobs::AppStatus;

/// Puts each service before those that it needs. One that is to stop waits for its dependents, but only for
/// those that are known to stop, too: what they say last must still arrive.
pub(crate) fn sort_dependents_first(app: &AppStatus, services: &mut [String]) {
    // Who needs another also needs all that the other one needs.
    services.sort_by_key(|service| Reverse(transitive_needs(app, service).len()));
}

/// What a service needs, directly or not.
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
