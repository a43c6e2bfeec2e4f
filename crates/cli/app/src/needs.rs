//! Which services of an app need which, as far as the daemon tells.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use synod_jobs::AppStatus;

/// Puts each service before those that it needs. One that is to stop waits for its dependents, but only for
/// those that are known to stop, too: what they say last must still arrive.
pub(crate) fn dependents_first(app: &AppStatus, services: &mut [String]) {
    // Who needs another also needs all that the other one needs.
    services.sort_by_key(|service| Reverse(needed(app, service).len()));
}

/// What a service needs, directly or not.
pub(crate) fn needed<'a>(app: &'a AppStatus, service: &str) -> BTreeSet<&'a str> {
    let needs = |name: &str| {
        let found = app.services.iter().find(|service| service.name == name);
        found.into_iter().flat_map(|service| &service.needs).map(|need| need.service.as_str())
    };
    let mut all = BTreeSet::new();
    let mut next: Vec<&str> = needs(service).collect();
    while let Some(name) = next.pop() {
        if all.insert(name) {
            next.extend(needs(name));
        }
    }
    all
}
