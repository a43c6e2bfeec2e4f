//! The entry points: ranked causes for services, and the cause for one trace.

use std::cmp::Reverse;

use crate::blame::Blame;
use crate::finding::Finding;
use crate::latency::slowest;
use crate::rules::DISK_FULL;
use crate::serving::troubles;
use crate::trace::Tree;
use crate::walk::blamed;
use crate::{Cause, Disk, Facts, Reason, Service, Trace};

/// What is wrong with the services, or with the one that was asked about by app and name; the most likely first.
#[must_use]
pub fn causes(facts: &Facts, asked: Option<(&str, &str)>) -> Vec<Cause> {
    let is_meant = |service: &&Service| asked.is_none_or(|asked| asked == service.name());
    let mut found: Vec<Blame<'_>> = Vec::new();
    for service in facts.services.iter().filter(is_meant) {
        let own = blamed(facts, service, asked.is_some());
        for blame in troubles(facts, service).into_iter().chain(own) {
            match found.iter_mut().find(|other| other.is_same(&blame)) {
                Some(other) => other.join(blame),
                None => found.push(blame),
            }
        }
    }
    found.sort_by_key(|blame| {
        let is_well = blame.service.is_well();
        (
            is_well,
            is_well && !blame.is_felt,
            Reverse(blame.led.len() + blame.same.len()),
            blame.place(),
        )
    });
    let is_told = found.iter().any(|blame| blame.rule == DISK_FULL);
    let is_asked = |disk: &Disk| {
        asked.is_none_or(|(app, name)| disk.services.contains(&format!("{app}/{name}")))
    };
    let full = facts.disks.iter().filter(|disk| !is_told && disk.is_full() && is_asked(disk));
    let mut causes: Vec<_> = full.map(Disk::cause).collect();
    causes.extend(found.iter().map(|blame| blame.cause(facts, asked)));
    causes
        .extend(facts.services.iter().filter(is_meant).filter_map(|service| slow(facts, service)));
    if asked.is_none() {
        causes.extend(facts.rejected.iter().map(rejected));
    }
    causes
}

/// Who is to blame for how a request went: what made it fail, else what took the most time. Nothing without spans.
#[must_use]
pub fn of_trace(trace: &Trace, facts: &Facts) -> Option<Cause> {
    let tree = Tree::new(trace);
    let Some(failed) = tree.failed() else { return slowest(&tree, facts) };
    let Finding { app, service, rule, what, remedy, mut why, missed } =
        Finding::new(&tree, failed, facts);
    let failed = format!("{} failed in {app}/{service}", trace.id);
    let behind = missed.and_then(|missed| causes(facts, Some(missed.name())).into_iter().next());
    if let Some(behind) = behind {
        why.extend(behind.why);
        return Some(Cause { wrong: format!("{failed}, because {}", behind.wrong), why, ..behind });
    }
    let [app, service] = [app, service].map(|name| Some(name.to_owned()));
    Some(Cause { app, service, rule, wrong: format!("{failed}: {what}"), why, remedy })
}

/// Where the time went of the last request that it answered slowly.
fn slow(facts: &Facts, service: &Service) -> Option<Cause> {
    let cause = of_trace(service.slow.as_ref()?, facts)?;
    let (app, name) = service.name();
    Some(Cause { wrong: format!("{app}/{name} has answered slowly: {}", cause.wrong), ..cause })
}

fn rejected((object, reason): &(String, String)) -> Cause {
    Cause {
        app: None,
        service: None,
        rule: "rejected",
        wrong: format!("the gateway does not apply {object}"),
        why: vec![Reason::new(reason.clone(), "synod ps")],
        remedy: "correct it in the manifest, and call `synod up`".into(),
    }
}
