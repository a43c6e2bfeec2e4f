//! The walk from a service that is not well to what is to blame.

use synod_placement::{Exit, ExitCause, VersionRequirement, unmet_reason};

use crate::output::{RuleMatch, fatal_match, last_error, last_match, most_relevant_line};
use crate::root_cause::RootCause;
use crate::rules::{CONNECTION_FAILED, OUT_OF_MEMORY};
use crate::{Reason, ServiceFacts, SystemFacts};

/// Finds the cause of an unhealthy service. A stopped service counts only if `is_missed`.
pub(crate) fn find_root_cause<'a>(
    facts: &'a SystemFacts,
    service: &'a ServiceFacts,
    is_required: bool,
) -> Option<RootCause<'a>> {
    DependencyWalk { facts, seen: Vec::new() }.visit(service, is_required)
}

/// The way from one service to the others that it depends on.
struct DependencyWalk<'a> {
    facts: &'a SystemFacts,
    /// Where it came by: two services may call each other.
    seen: Vec<(&'a str, &'a str)>,
}

impl<'a> DependencyWalk<'a> {
    /// Who is to blame that the service is not well; nobody if it is well. One that was stopped is only to blame
    /// if somebody misses it.
    fn visit(&mut self, service: &'a ServiceFacts, is_required: bool) -> Option<RootCause<'a>> {
        if self.seen.contains(&service.name()) {
            return None;
        }
        self.seen.push(service.name());
        if service.is_stopped() {
            let stopped = RootCause::new(
                service,
                "stopped",
                "somebody has stopped it",
                "`synod up` starts it",
            );
            return is_required.then_some(stopped);
        }
        if let Some(root_cause) = self.visit_needs(service).or_else(|| self.visit_callees(service))
        {
            return Some(root_cause);
        }
        let mut root_cause = local_cause(service)?;
        if let Some(other) = self
            .facts
            .service_mentioned_in(&root_cause.description)
            .filter(|_| root_cause.rule == CONNECTION_FAILED)
        {
            (root_cause.description, root_cause.remedy) =
                (self.facts.with_service_name(&root_cause.description), other.retry_remedy());
        }
        Some(root_cause)
    }

    /// Who is to blame for what the service waits for.
    fn visit_needs(&mut self, service: &'a ServiceFacts) -> Option<RootCause<'a>> {
        let needs = service.needs.iter().filter(|_| !service.is_healthy());
        for need in needs {
            let name = (service.name().0, need.service.as_str());
            let other = self.facts.services.iter().find(|other| other.name() == name);
            let reason = other.and_then(|other| {
                unmet_reason(need, Some(&other.summary), VersionRequirement::Any)
            });
            if let (Some(other), Some(reason)) = (other, reason)
                && let Some(mut root_cause) = self.visit(other, true)
            {
                let (app, name) = service.name();
                let reason =
                    Reason::new(format!("{name} waits: {reason}"), format!("synod ps {app}"));
                root_cause.affected.push((service, reason));
                return Some(root_cause);
            }
        }
        None
    }

    /// Who is to blame that the service can't reach another one.
    fn visit_callees(&mut self, service: &'a ServiceFacts) -> Option<RootCause<'a>> {
        let known = last_match(service.relevant_output()).map(|known| known.line);
        // One that goes on prints more than one error.
        let last = last_error(service.relevant_output())
            .filter(|_| service.is_healthy() || known.is_none());
        let (line, other) = last.into_iter().chain(known).find_map(|line| {
            Some((
                line,
                self.facts.unreachable_service(service, line, |other| !other.is_healthy())?,
            ))
        })?;
        let mut root_cause = self.visit(other, true)?;
        root_cause.affected.push((service, service.quote_line(line)));
        Some(root_cause)
    }
}

/// What the service itself is to blame for.
fn local_cause(service: &ServiceFacts) -> Option<RootCause<'_>> {
    let command = format!("synod ps {}", service.name().0);
    let failure = service.last_failure();
    let probe_error = service.probe_error();
    let mut root_cause = match failure.map(|exit| &exit.cause) {
        Some(ExitCause::StartFailed(reason)) => start_failure(service, reason),
        Some(ExitCause::OutOfMemory) => RootCause::new(
            service,
            OUT_OF_MEMORY,
            "the system killed it for want of memory",
            "have it, or what runs beside it, take less memory, or give the machine more",
        ),
        cause => {
            match cause.map_or_else(
                || last_match(service.relevant_output()),
                |_| fatal_match(service.relevant_output()),
            ) {
                Some(RuleMatch { rule, text, line }) => {
                    let mut root_cause = RootCause::new(service, rule.name, text, rule.remedy);
                    root_cause.reasons.push(service.quote_line(line));
                    root_cause
                }
                None => {
                    let mut root_cause = unrecognized_cause(service, cause, probe_error)?;
                    // It went on after that, and it may have played a part.
                    root_cause.reasons.extend(
                        last_match(service.relevant_output())
                            .map(|known| service.quote_line(known.line)),
                    );
                    root_cause
                }
            }
        }
    };
    root_cause.reasons.extend(failure.map(|exit| exit_reason(service, exit)));
    let probe_error = probe_error.filter(|probe_error| root_cause.description != **probe_error);
    let probe_error = probe_error.map(|text| Reason::new(text, command));
    root_cause.reasons.extend(probe_error);
    Some(root_cause)
}

/// The agent says why, and mostly also what to do.
fn start_failure<'a>(service: &'a ServiceFacts, reason: &str) -> RootCause<'a> {
    let (description, remedy) =
        reason.split_once("; ").unwrap_or((reason, "correct that, and call `synod up`"));
    RootCause::new(service, "not-started", description, remedy)
}

/// No rule knows it, so its own words have to do.
fn unrecognized_cause<'a>(
    service: &'a ServiceFacts,
    cause: Option<&ExitCause>,
    probe_error: Option<&str>,
) -> Option<RootCause<'a>> {
    let line = most_relevant_line(service.relevant_output());
    if let Some(cause) = cause {
        let description =
            line.map_or_else(|| format!("it {cause}, and printed nothing"), str::to_owned);
        let remedy = "mend that, or take the last change back, and call `synod up`, which tries again at once";
        return Some(RootCause::new(service, "failed", description, remedy));
    }
    if !service.is_from_daemon && !service.is_healthy() {
        let remedy = "`synod daemon start` takes the app up again, and then more is known";
        return Some(RootCause::new(service, "failed", line?, remedy));
    }
    if let (Some(port), Some(_)) = (service.unexpected_ports.first(), probe_error) {
        let description = format!("it listens on port {port}, which is not its own");
        let remedy = "have it listen on `$PORT`, or `${instance.port}` in `run`; or give it that number in `ports`";
        return Some(RootCause::new(service, "other-port", description, remedy));
    }
    let remedy = "mend what the check asks for, or correct `health` in the manifest";
    Some(RootCause::new(service, "not-ready", probe_error?, remedy))
}

fn exit_reason(service: &ServiceFacts, exit: &Exit) -> Reason {
    let cause = match &exit.cause {
        ExitCause::StartFailed(_) => "could not be started".to_owned(),
        cause => cause.to_string(),
    };
    let failures = service.instances.iter().map(|(instance, _)| instance.failures).max();
    let text = match failures {
        Some(count @ 2..) => format!("{cause}, {count} times in a row"),
        _ => cause,
    };
    let (app, name) = service.name();
    let logs = format!("synod logs {app}/{name} --tail 50");
    Reason { at_ms: Some(exit.at_ms), ..Reason::new(text, logs) }
}

#[cfg(test)]
pub(crate) mod tests;
