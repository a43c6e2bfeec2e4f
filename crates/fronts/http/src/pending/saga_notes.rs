//! Describes unfinished sagas, and the events that have yet to start one.

use std::collections::BTreeSet;

use synod_sagas::{RunningSaga, TriggerBacklog};
use synod_spec::App;

/// A note names this many sagas and counts the rest.
const NAMED_MAX: usize = 5;

/// Describes all unfinished sagas and the whole backlog.
pub(super) fn pending(running: &[RunningSaga], backlog: &TriggerBacklog) -> Vec<String> {
    let mut notes = describe(running.iter(), backlog, |_| true);
    if backlog.is_partial && backlog.events.is_empty() {
        notes.push("an unknown number of events waiting to start sagas".to_owned());
    }
    notes
}

/// Returns a note for each service that sagas still need and `new_app` lacks.
pub(super) fn missing_services(
    running: &[RunningSaga],
    backlog: &TriggerBacklog,
    new_app: &App,
) -> Vec<String> {
    let needed = running.iter().map(|saga| &saga.services).chain(backlog.services.values());
    let missing: BTreeSet<_> =
        needed.flatten().filter(|name| !new_app.services.contains_key(*name)).collect();
    let note = |service: &String| {
        let callers = running.iter().filter(|saga| saga.services.contains(service));
        let calls =
            |saga: &str| backlog.services.get(saga).is_some_and(|all| all.contains(service));
        format!(
            "service {service} is not in the manifest, but is needed by {}: keep the service until they end, or \
             if it was renamed, keep the saga's name and run `synod saga retry ID --renew`",
            describe(callers, backlog, calls).join(" and ")
        )
    };
    missing.into_iter().map(note).collect()
}

/// Returns a note for each changed or removed saga whose old definition is still in use.
pub(super) fn changed_definitions(
    running: &[RunningSaga],
    backlog: &TriggerBacklog,
    old_app: &App,
    new_app: &App,
) -> Vec<String> {
    let notes = old_app.sagas.iter().filter_map(|(name, old)| {
        let (change, is_trigger_retired) = match new_app.sagas.get(name) {
            None => ("removed", true),
            Some(new) if new != old => ("changed", new.on != old.on),
            Some(_) => return None,
        };
        let running = running.iter().filter(|saga| saga.saga == *name);
        let work = describe(running, backlog, |saga| is_trigger_retired && saga == name);
        (!work.is_empty()).then(|| {
            let work = work.join(" and ");
            format!("saga {name} is {change}; its old definition still applies to {work}")
        })
    });
    notes.collect()
}

/// Describes these sagas, and the backlog of each saga whose name `is_included` accepts.
fn describe<'a>(
    running: impl Iterator<Item = &'a RunningSaga>,
    backlog: &TriggerBacklog,
    is_included: impl Fn(&str) -> bool,
) -> Vec<String> {
    let ids: Vec<&str> = running.map(|saga| saga.id.as_str()).collect();
    let sagas = match ids.len() {
        0 => None,
        1 => Some(format!("1 unfinished saga ({})", ids[0])),
        count @ 2..=NAMED_MAX => Some(format!("{count} unfinished sagas ({})", ids.join(", "))),
        count => Some(format!("{count} unfinished sagas ({}, ...)", ids[..NAMED_MAX].join(", "))),
    };
    let events =
        backlog.events.iter().filter(|(saga, _)| is_included(saga)).map(|(saga, count)| {
            let events = match (count, backlog.is_partial) {
                (_, true) => "or more events",
                (1, false) => "event",
                (_, false) => "events",
            };
            format!("{count} {events} waiting to start saga {saga}")
        });
    sagas.into_iter().chain(events).collect()
}
