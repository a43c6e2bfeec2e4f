//! Follows the dependencies of an unhealthy service to the root cause.

use synod_placement::{Exit, ExitCause, VersionRequirement, unmet_reason};

use crate::output::{RuleMatch, exit_error, fatal_match, last_error, last_match};
use crate::placement::placement_cause;
use crate::pods::with_pod_problem;
use crate::root_cause::{RootCause, out_of_memory};
use crate::rules::{CONNECTION_FAILED, PORT_TAKEN, UNKNOWN};
use crate::{Reason, ServiceFacts, SystemFacts};

/// Finds the cause of an unhealthy service. A stopped service counts only if `is_required`.
pub(crate) fn find_root_cause<'a>(
    facts: &'a SystemFacts,
    service: &'a ServiceFacts,
    is_required: bool,
) -> Option<RootCause<'a>> {
    DependencyWalk { facts, seen: Vec::new() }.visit(service, is_required)
}

/// A depth-first traversal of service dependencies.
struct DependencyWalk<'a> {
    facts: &'a SystemFacts,
    /// The visited services. Two services may call each other.
    seen: Vec<(&'a str, &'a str)>,
}

impl<'a> DependencyWalk<'a> {
    /// Returns the root cause of the service's problem, if any. A stopped service counts only if
    /// `is_required`.
    fn visit(&mut self, service: &'a ServiceFacts, is_required: bool) -> Option<RootCause<'a>> {
        if self.seen.contains(&service.name()) {
            return None;
        }
        self.seen.push(service.name());
        if service.is_stopped() {
            let stopped =
                RootCause::new(service, "stopped", "it was stopped", "`synod up` starts it");
            return is_required.then_some(stopped);
        }
        if let Some(root_cause) = placement_cause(service).filter(|_| self.facts.is_cluster) {
            return Some(root_cause);
        }
        if let Some(root_cause) = self.visit_needs(service).or_else(|| self.visit_callees(service))
        {
            return Some(root_cause);
        }
        let mut root_cause = with_pod_problem(self.facts, service, local_cause(service))?;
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

    /// Looks for the root cause among the service's unmet needs.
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

    /// Looks for the root cause in a service that this one failed to connect to.
    fn visit_callees(&mut self, service: &'a ServiceFacts) -> Option<RootCause<'a>> {
        let matched = last_match(service.relevant_output()).map(|matched| matched.line);
        // A service that keeps running may print several errors.
        let last = last_error(service.relevant_output())
            .filter(|_| service.is_healthy() || matched.is_none());
        let (line, other) = last.into_iter().chain(matched).find_map(|line| {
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

/// Diagnoses a problem within the service itself.
fn local_cause(service: &ServiceFacts) -> Option<RootCause<'_>> {
    if service.is_external {
        let remedy = "Synod does not run it, so start or repair it where it runs; \
                      `synod services` lists the registered instances";
        let root_cause =
            RootCause::new(service, "external", service.summary.reason.clone()?, remedy);
        return Some(RootCause { has_impact: true, ..root_cause });
    }
    if let Some(pid) = service.suspended_pid {
        let description = format!("its process {pid} is suspended by a signal such as SIGSTOP");
        let remedy = format!("`kill -CONT {pid}` resumes it");
        let root_cause = RootCause::new(service, "suspended", description, &remedy);
        return Some(RootCause { has_impact: true, ..root_cause });
    }
    if let Some(port) = service.loopback_only_port {
        let description = format!("port {port} is open only on the container's loopback address");
        let remedy = "make it listen on 0.0.0.0, so that callers outside the container reach it";
        return Some(RootCause {
            has_impact: true,
            ..RootCause::new(service, "loopback-only", description, remedy)
        });
    }
    let command = format!("synod ps {}", service.name().0);
    let failure = service.last_failure();
    let probe_error = service.probe_error();
    let mut root_cause = match failure.map(|exit| &exit.cause) {
        Some(ExitCause::StartFailed(reason)) => start_failure(service, reason),
        Some(ExitCause::OutOfMemory) => out_of_memory(service),
        cause => {
            match cause.map_or_else(
                || last_match(service.relevant_output()),
                |cause| fatal_match(output_before(service, cause)),
            ) {
                Some(RuleMatch { rule, text, line }) => {
                    let mut root_cause = RootCause::new(service, rule.name, text, rule.remedy);
                    root_cause.reasons.push(service.quote_line(line));
                    root_cause
                }
                None => {
                    let mut root_cause = unrecognized_cause(service, cause, probe_error)?;
                    // The service survived this error, but it may have contributed.
                    let survived = last_match(service.relevant_output())
                        .map(|matched| service.quote_line(matched.line))
                        .filter(|quote| !root_cause.reasons.contains(quote));
                    root_cause.reasons.extend(survived);
                    root_cause
                }
            }
        }
    };
    if let (PORT_TAKEN, Some(variable)) = (root_cause.rule, &service.clashing_variable) {
        root_cause.remedy = format!(
            "Synod sets {variable} to the port at which it accepts calls to that service, which \
             overrides env files; to listen on it, set `env.{variable} = \"${{instance.port}}\"`"
        );
    }
    if root_cause.rule == CONNECTION_FAILED && failure.is_none() && service.is_healthy() {
        root_cause.remedy.insert_str(0, "it kept running and may have reconnected; if not, ");
    }
    root_cause.reasons.extend(failure.map(|exit| exit_reason(service, exit)));
    let probe_error = probe_error.filter(|probe_error| root_cause.description != **probe_error);
    let probe_error = probe_error.map(|text| Reason::new(text, command));
    root_cause.reasons.extend(probe_error);
    Some(root_cause)
}

/// Splits the agent's start error into the description and, usually, a remedy.
fn start_failure<'a>(service: &'a ServiceFacts, reason: &str) -> RootCause<'a> {
    let (description, remedy) =
        reason.split_once("; ").unwrap_or((reason, "fix this error, and run `synod up`"));
    RootCause::new(service, "not-started", description, remedy)
}

/// Returns the output that may explain an exit. If Synod ended the program, that is all of it.
fn output_before<'a>(service: &'a ServiceFacts, cause: &ExitCause) -> &'a [String] {
    match cause {
        ExitCause::Code(_) | ExitCause::Signal(_) => service.final_output(&cause.to_string()),
        _ => service.relevant_output(),
    }
}

fn unknown_exit<'a>(service: &'a ServiceFacts, description: String, remedy: &str) -> RootCause<'a> {
    let reasons = service.quote_failure_output();
    RootCause { reasons, ..RootCause::new(service, "failed", description, remedy) }
}

/// Describes a problem that matches no rule, from the service's output or probe error.
fn unrecognized_cause<'a>(
    service: &'a ServiceFacts,
    cause: Option<&ExitCause>,
    probe_error: Option<&str>,
) -> Option<RootCause<'a>> {
    if let Some(cause) = cause {
        let Some(description) = exit_error(service.final_output(&cause.to_string())) else {
            let silence =
                if service.relevant_output().is_empty() { ", and printed nothing" } else { "" };
            let remedy = "check its logs from before the exit; `synod up` retries immediately";
            return Some(unknown_exit(service, format!("it {cause}{silence}; {UNKNOWN}"), remedy));
        };
        let remedy =
            "fix this error or revert the last change, then run `synod up` to retry immediately";
        return Some(RootCause::new(service, "failed", description, remedy));
    }
    if !service.is_from_daemon && !service.is_healthy() {
        let remedy = "`synod daemon start` resumes the app and allows a full diagnosis";
        let output = service.relevant_output();
        return match exit_error(output) {
            Some(line) => Some(RootCause::new(service, "failed", line, remedy)),
            None => (!output.is_empty()).then(|| unknown_exit(service, UNKNOWN.into(), remedy)),
        };
    }
    if let (Some(port), Some(_)) = (service.unexpected_ports.first(), probe_error) {
        let description = format!("it listens on port {port}, not on its assigned port");
        let remedy = "make it listen on `$PORT`, or `${instance.port}` in `run`; or give it that number \
             in `ports`";
        return Some(RootCause::new(service, "other-port", description, remedy));
    }
    let remedy = "make the service pass its health check, or correct `health` in the manifest";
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
