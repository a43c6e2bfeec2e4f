//! The entry points: ranked causes for services, and the cause for one trace.

use std::cmp::Reverse;

use crate::latency::diagnose_latency;
use crate::pods::{API_UNAVAILABLE, api_server_cause};
use crate::request_failure::RequestFailure;
use crate::root_cause::RootCause;
use crate::rules::DISK_FULL;
use crate::serving::recent_problems;
use crate::trace::SpanTree;
use crate::walk::find_root_cause;
use crate::{Cause, DiskFacts, Reason, RequestTrace, ServiceFacts, SystemFacts};

/// Diagnoses all services, or only the `selected` app and service. Returns the most likely cause
/// first.
#[must_use]
pub fn diagnose_services(facts: &SystemFacts, selected: Option<(&str, &str)>) -> Vec<Cause> {
    let is_selected =
        |service: &&ServiceFacts| selected.is_none_or(|selected| selected == service.name());
    let mut root_causes: Vec<RootCause<'_>> = Vec::new();
    for service in facts.services.iter().filter(is_selected) {
        let direct = find_root_cause(facts, service, selected.is_some());
        for root_cause in recent_problems(facts, service).into_iter().chain(direct) {
            match root_causes.iter_mut().find(|other| other.is_same(&root_cause)) {
                Some(other) => other.merge(root_cause),
                None => root_causes.push(root_cause),
            }
        }
    }
    root_causes.sort_by_key(|root_cause| {
        let is_healthy = root_cause.service.is_healthy();
        (
            is_healthy,
            is_healthy && !root_cause.has_impact,
            Reverse(root_cause.affected.len() + root_cause.also_seen_in.len()),
            root_cause.rule_rank(),
        )
    });
    let disk_is_reported = root_causes.iter().any(|root_cause| root_cause.rule == DISK_FULL);
    let is_relevant = |disk: &DiskFacts| {
        selected.is_none_or(|(app, name)| disk.services.contains(&format!("{app}/{name}")))
    };
    let full_disks =
        facts.disks.iter().filter(|disk| !disk_is_reported && disk.is_full() && is_relevant(disk));
    let mut causes: Vec<_> = full_disks.map(DiskFacts::cause).collect();
    causes.extend(facts.kubernetes_error.as_deref().map(api_server_cause));
    causes.extend(root_causes.iter().map(|root_cause| root_cause.to_cause(facts, selected)));
    causes.extend(
        facts
            .services
            .iter()
            .filter(is_selected)
            .filter_map(|service| slow_request_cause(facts, service)),
    );
    if selected.is_none() {
        causes.extend(facts.rejected.iter().map(rejected_config_cause));
    }
    causes
}

/// Finds the cause of a request's failure, or else its slowest part. Returns `None` if the trace
/// has no spans of a request.
#[must_use]
pub fn diagnose_trace(trace: &RequestTrace, facts: &SystemFacts) -> Option<Cause> {
    let tree = SpanTree::new(trace);
    match tree.failed_root() {
        Some(failed) => Some(failure_cause(&tree, failed, &trace.id, facts)),
        None => diagnose_latency(&tree, tree.root()?, &trace.id, facts),
    }
}

/// Explains the span at index `failed`, in a sentence that starts with `subject`.
pub(crate) fn failure_cause(
    tree: &SpanTree<'_>,
    failed: usize,
    subject: &str,
    facts: &SystemFacts,
) -> Cause {
    let RequestFailure { app, service, rule, description, remedy, mut reasons, unreachable } =
        RequestFailure::new(tree, failed, facts);
    let failed = format!("{subject} failed in {app}/{service}");
    let upstream = unreachable.and_then(|unreachable| {
        let causes = diagnose_services(facts, Some(unreachable.name()));
        causes.into_iter().find(|cause| cause.rule != API_UNAVAILABLE)
    });
    if let Some(upstream) = upstream {
        reasons.extend(upstream.reasons);
        return Cause {
            problem: format!("{failed}, because {}", upstream.problem),
            reasons,
            ..upstream
        };
    }
    let [app, service] = [app, service].map(|name| Some(name.to_owned()));
    Cause { app, service, rule, problem: format!("{failed}: {description}"), reasons, remedy }
}

/// Diagnoses the service's last slow request.
fn slow_request_cause(facts: &SystemFacts, service: &ServiceFacts) -> Option<Cause> {
    let cause = diagnose_trace(service.slow_request.as_ref()?, facts)?;
    let (app, name) = service.name();
    Some(Cause { problem: format!("{app}/{name} responded slowly: {}", cause.problem), ..cause })
}

fn rejected_config_cause((object, reason): &(String, String)) -> Cause {
    let (problem, remedy) = match object.split_once(" for xDS client ") {
        Some((resources, client)) => (
            format!("xDS client {client} rejected {resources}"),
            "it keeps its previous configuration; correct the client or the route, and check with \
             `synod xds status`",
        ),
        None => (
            format!("the gateway rejected {object}"),
            "correct it in the manifest, and run `synod up`",
        ),
    };
    Cause {
        app: None,
        service: None,
        rule: "rejected",
        problem,
        reasons: vec![Reason::new(reason.clone(), "synod ps")],
        remedy: remedy.into(),
    }
}
