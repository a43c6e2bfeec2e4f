//! Diagnoses a service that is ready, but has failed requests or had an instance crash.

use synod_placement::{ExitCause, ServiceState};

use crate::output::exit_error;
use crate::request_failure::RequestFailure;
use crate::root_cause::{RootCause, out_of_memory};
use crate::trace::SpanTree;
use crate::walk::find_root_cause;
use crate::{FailedRequests, Reason, ServiceFacts, SystemFacts};

/// Returns the root causes of the service's last failed request and last crash, if they are recent.
pub(crate) fn recent_problems<'a>(
    facts: &'a SystemFacts,
    service: &'a ServiceFacts,
) -> Vec<RootCause<'a>> {
    if !service.is_healthy() || service.summary.state == ServiceState::Done {
        return Vec::new();
    }
    let found = failed_request_cause(facts, service).into_iter().chain(crash_cause(service));
    found.map(|root_cause| RootCause { has_impact: true, ..root_cause }).collect()
}

impl ServiceFacts {
    /// Returns whether the service prints `line` far more often than it fails requests, and about no
    /// other service. Such an error is likely to coincide with a request by chance.
    pub(crate) fn is_background_error(&self, line: &str, facts: &SystemFacts) -> bool {
        const LINES_PER_FAILURE_MAX: u64 = 5;
        let counts = self.failed_requests.as_ref().and_then(|failed| failed.counts);
        // Ignore timestamps and counters.
        let letters = |line: &str| line.replace(|c: char| !c.is_alphabetic(), "");
        let text = letters(line);
        let repeats = self.recent_output.iter().filter(|other| letters(other) == text).count();
        counts.is_some_and(|(failed, _)| repeats as u64 > (failed + 1) * LINES_PER_FAILURE_MAX)
            && facts.service_mentioned_in(line).is_none()
    }
}

fn failed_request_cause<'a>(
    facts: &'a SystemFacts,
    service: &'a ServiceFacts,
) -> Option<RootCause<'a>> {
    let FailedRequests { counts, trace } = service.failed_requests.as_ref()?;
    let tree = SpanTree::new(trace);
    let failed = tree.failed_in(service.name())?;
    let failure = RequestFailure::new(&tree, failed, facts);
    let name = service.name().1;
    let text = match counts {
        Some((failed, total)) => {
            format!(
                "{name} has failed {failed} of {total} requests in ten minutes; this is the last \
                 one"
            )
        }
        None => format!("{name} has failed a request"),
    };
    let at_ms = Some(trace.spans[failed].start_us / 1000);
    let failure_count_reason =
        Reason { at_ms, ..Reason::new(text, format!("synod why {}", trace.id)) };
    let mut root_cause = failure
        .unreachable
        .and_then(|unreachable| find_root_cause(facts, unreachable, true))
        .unwrap_or_else(|| {
            let RequestFailure { app, service: name, rule, description, remedy, .. } = &failure;
            match facts.service((app, name)) {
                Some(other) => RootCause::new(other, rule, description, remedy),
                None => {
                    RootCause::new(service, rule, format!("in {app}/{name}: {description}"), remedy)
                }
            }
        });
    root_cause.reasons.splice(..0, failure.reasons);
    if root_cause.service.name() == service.name() {
        root_cause.reasons.insert(0, failure_count_reason);
    } else {
        root_cause.affected.push((service, failure_count_reason));
    }
    Some(root_cause)
}

fn crash_cause(service: &ServiceFacts) -> Option<RootCause<'_>> {
    let mut recent = service.crashes.iter().filter(|crash| crash.at_ms >= service.recent_since_ms);
    let crash = recent.next_back()?;
    let line = exit_error(service.final_output(&crash.text));
    let (rule, description, remedy) = crash.explain(line);
    let ran_out_of_memory = crash.text.contains(&ExitCause::OutOfMemory.to_string());
    let mut root_cause = if ran_out_of_memory && service.memory_limit.is_some() {
        out_of_memory(service)
    } else {
        RootCause::new(service, rule, description, &remedy)
    };
    root_cause.reasons =
        line.map_or_else(|| service.quote_failure_output(), |line| vec![service.quote_line(line)]);
    let mut crash_reason = crash.reason(service);
    crash_reason.text.push_str(&match recent.count() {
        0 => ", and was restarted".to_owned(),
        earlier_crashes => {
            format!(", and was restarted; {} crashes in ten minutes", earlier_crashes + 1)
        }
    });
    root_cause.reasons.push(crash_reason);
    Some(root_cause)
}
