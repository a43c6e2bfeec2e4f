//! The walk from a service that is not well to what is to blame.

use synod_placement::{Accepted, Exit, ExitCause, unmet};

use crate::blame::Blame;
use crate::printed::{Meaning, fatal, last_error, meaning, telling};
use crate::rules::{NOBODY_LISTENS, OUT_OF_MEMORY};
use crate::{Facts, Reason, Service};

/// Finds the cause of an unhealthy service. A stopped service counts only if `is_missed`.
pub(crate) fn blamed<'a>(
    facts: &'a Facts,
    service: &'a Service,
    is_missed: bool,
) -> Option<Blame<'a>> {
    Walk { facts, seen: Vec::new() }.go(service, is_missed)
}

/// The way from one service to the others that it depends on.
struct Walk<'a> {
    facts: &'a Facts,
    /// Where it came by: two services may call each other.
    seen: Vec<(&'a str, &'a str)>,
}

impl<'a> Walk<'a> {
    /// Who is to blame that the service is not well; nobody if it is well. One that was stopped is only to blame
    /// if somebody misses it.
    fn go(&mut self, service: &'a Service, is_missed: bool) -> Option<Blame<'a>> {
        if self.seen.contains(&service.name()) {
            return None;
        }
        self.seen.push(service.name());
        if service.is_stopped() {
            let stopped =
                Blame::new(service, "stopped", "somebody has stopped it", "`synod up` starts it");
            return is_missed.then_some(stopped);
        }
        if let Some(blame) = self.needed(service).or_else(|| self.called(service)) {
            return Some(blame);
        }
        let mut blame = own(service)?;
        if let Some(other) = self.facts.at(&blame.what).filter(|_| blame.rule == NOBODY_LISTENS) {
            (blame.what, blame.remedy) = (self.facts.named(&blame.what), other.ask_again());
        }
        Some(blame)
    }

    /// Who is to blame for what the service waits for.
    fn needed(&mut self, service: &'a Service) -> Option<Blame<'a>> {
        let needs = service.needs.iter().filter(|_| !service.is_well());
        for need in needs {
            let name = (service.name().0, need.service.as_str());
            let other = self.facts.services.iter().find(|other| other.name() == name);
            let why = other.and_then(|other| unmet(need, Some(&other.summary), Accepted::Any));
            if let (Some(other), Some(why)) = (other, why)
                && let Some(mut blame) = self.go(other, true)
            {
                let (app, name) = service.name();
                let why = Reason::new(format!("{name} waits: {why}"), format!("synod ps {app}"));
                blame.led.push((service, why));
                return Some(blame);
            }
        }
        None
    }

    /// Who is to blame that the service can't reach another one.
    fn called(&mut self, service: &'a Service) -> Option<Blame<'a>> {
        let known = meaning(service.printed()).map(|known| known.line);
        // One that goes on prints more than one error.
        let last = last_error(service.printed()).filter(|_| service.is_well() || known.is_none());
        let (line, other) = last.into_iter().chain(known).find_map(|line| {
            Some((line, self.facts.missed(service, line, |other| !other.is_well())?))
        })?;
        let mut blame = self.go(other, true)?;
        blame.led.push((service, service.quoted(line)));
        Some(blame)
    }
}

/// What the service itself is to blame for.
fn own(service: &Service) -> Option<Blame<'_>> {
    let more = format!("synod ps {}", service.name().0);
    let failure = service.last_failure();
    let complaint = service.complaint();
    let mut blame = match failure.map(|exit| &exit.cause) {
        Some(ExitCause::StartFailed(reason)) => not_started(service, reason),
        Some(ExitCause::OutOfMemory) => Blame::new(
            service,
            OUT_OF_MEMORY,
            "the system killed it for want of memory",
            "have it, or what runs beside it, take less memory, or give the machine more",
        ),
        cause => {
            match cause.map_or_else(|| meaning(service.printed()), |_| fatal(service.printed())) {
                Some(Meaning { rule, text, line }) => {
                    let mut blame = Blame::new(service, rule.name, text, rule.remedy);
                    blame.why.push(service.quoted(line));
                    blame
                }
                None => {
                    let mut blame = unknown(service, cause, complaint)?;
                    // It went on after that, and it may have played a part.
                    blame
                        .why
                        .extend(meaning(service.printed()).map(|known| service.quoted(known.line)));
                    blame
                }
            }
        }
    };
    blame.why.extend(failure.map(|exit| ended(service, exit)));
    let complaint = complaint.filter(|complaint| blame.what != **complaint);
    let complaint = complaint.map(|text| Reason::new(text, more));
    blame.why.extend(complaint);
    Some(blame)
}

/// The agent says why, and mostly also what to do.
fn not_started<'a>(service: &'a Service, reason: &str) -> Blame<'a> {
    let (what, remedy) =
        reason.split_once("; ").unwrap_or((reason, "correct that, and call `synod up`"));
    Blame::new(service, "not-started", what, remedy)
}

/// No rule knows it, so its own words have to do.
fn unknown<'a>(
    service: &'a Service,
    cause: Option<&ExitCause>,
    complaint: Option<&str>,
) -> Option<Blame<'a>> {
    let told = telling(service.printed());
    if let Some(cause) = cause {
        let what = told.map_or_else(|| format!("it {cause}, and printed nothing"), str::to_owned);
        let remedy = "mend that, or take the last change back, and call `synod up`, which tries again at once";
        return Some(Blame::new(service, "failed", what, remedy));
    }
    if !service.is_known && !service.is_well() {
        let remedy = "`synod daemon start` takes the app up again, and then more is known";
        return Some(Blame::new(service, "failed", told?, remedy));
    }
    if let (Some(port), Some(_)) = (service.other_ports.first(), complaint) {
        let what = format!("it listens on port {port}, which is not its own");
        let remedy = "have it listen on `$PORT`, or `${instance.port}` in `run`; or give it that number in `ports`";
        return Some(Blame::new(service, "other-port", what, remedy));
    }
    let remedy = "mend what the check asks for, or correct `health` in the manifest";
    Some(Blame::new(service, "not-ready", complaint?, remedy))
}

fn ended(service: &Service, exit: &Exit) -> Reason {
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
