//! What is wrong with a request, from what the gateway answered to it.

use crate::printed::{explained, last_error, meaning, telling};
use crate::rules::{NOBODY_LISTENS, SLOW_QUERY};
use crate::{Answer, Cause, Facts, Reason, SLOW_MS, Service, causes};

/// What is wrong with a request; nothing if it was answered well.
#[must_use]
pub fn of_answer(answer: &Answer, facts: &Facts) -> Vec<Cause> {
    let Answer { url, status, cause, detail, .. } = answer;
    if let Some(cause) = answer.redirected() {
        return vec![cause];
    }
    let Some(cause) = cause else {
        return match *status {
            400.. => vec![answer.by_service(facts)],
            _ if answer.took_ms >= SLOW_MS => vec![answer.late()],
            _ => Vec::new(),
        };
    };
    let detail = detail.as_deref().unwrap_or(cause);
    let first = Reason::new(format!("the gateway says: {detail}"), format!("curl -i '{url}'"));
    if cause == "no_route" {
        let remedy = "write a URL that `synod ps` lists, or a `[route.NAME]` with this host and path, and `synod up`";
        return vec![answer.told("no-route", format!("{url} leads nowhere"), vec![first], remedy)];
    }
    let mut behind: Vec<Cause> = match answer.names() {
        Some((app, _)) if cause == "timeout" => slow(answer, app, facts).into_iter().collect(),
        Some(service) => causes(facts, Some(service)),
        None => Vec::new(),
    };
    let Some(likely) = behind.first_mut() else {
        let remedy = "`synod logs` shows what the service did meanwhile; `timeout` of the route says how long it may \
                      take";
        let wrong = format!("{url} gets {status}: {detail}");
        return vec![answer.told("gateway", wrong, vec![first], remedy)];
    };
    likely.wrong = format!("{url} gets {status}: {}", likely.wrong);
    likely.why.insert(0, first);
    behind
}

/// The service of the app that says that a query took long.
fn slow(answer: &Answer, app: &str, facts: &Facts) -> Option<Cause> {
    let own = facts.services.iter().filter(|service| service.name().0 == app);
    let lines =
        own.flat_map(|service| service.lately.iter().rev().map(move |line| (service, line)));
    let mut known = lines.map(|(service, line)| (service, line, explained(line)));
    let (service, line, (rule, text, remedy)) =
        known.find(|(.., (rule, ..))| *rule == SLOW_QUERY)?;
    // Only a trace could tell whether it was for this request.
    let wrong = format!("it took too long, most likely because {text}");
    let cause = answer.told(rule, wrong, vec![service.quoted(line)], remedy);
    Some(Cause { service: Some(service.name().1.into()), ..cause })
}

impl Answer {
    /// Whether the service has printed an error meanwhile.
    #[must_use]
    pub fn has_error(&self) -> bool {
        meaning(&self.printed).is_some() || last_error(&self.printed).is_some()
    }

    /// The app and the service that answered, or should have.
    fn names(&self) -> Option<(&str, &str)> {
        self.service.as_deref()?.split_once('/')
    }

    fn told(&self, rule: &'static str, wrong: String, why: Vec<Reason>, remedy: &str) -> Cause {
        let (app, service) = self.names().unzip();
        let [app, service] = [app, service].map(|name| name.map(str::to_owned));
        Cause { app, service, rule, wrong, why, remedy: remedy.into() }
    }

    /// A redirect that leads back, or to what the gateway does not speak.
    fn redirected(&self) -> Option<Cause> {
        let Self { url, redirects, .. } = self;
        let (last, before) = redirects.split_last()?;
        let host = |url: &str| url.split(['/', ':']).nth(3).map(str::to_owned);
        let step = |to| Reason::new(format!("leads to {to}"), format!("curl -i '{to}'"));
        let why = || redirects.iter().map(step).collect();
        if last.starts_with("http:") && host(last) == host(url) && port(last) != port(url) {
            let remedy = "have the service redirect to paths alone, as nginx does with `absolute_redirect off`, or to \
                          what `x-forwarded-host` says";
            let wrong = format!("{url} redirects to port {}, past the gateway", port(last));
            return Some(self.told("redirect-past-gateway", wrong, why(), remedy));
        }
        let (rule, wrong) = if last == url || before.contains(last) {
            ("endless-redirect", format!("{url} redirects without end"))
        } else if last.starts_with("https:") && host(last) == host(url) {
            (
                "redirect-to-https",
                format!("{url} redirects to https, which the gateway does not speak"),
            )
        } else {
            return None;
        };
        let remedy = "have the service answer one of these itself; if a proxy before Synod speaks TLS, the service \
                      has to trust its `x-forwarded-proto`";
        Some(self.told(rule, wrong, why(), remedy))
    }

    /// A good answer that took long.
    fn late(&self) -> Cause {
        let Self { url, status, took_ms, printed, others, .. } = self;
        let wrong = format!("{url} gets {status} after {took_ms} ms");
        let lines = printed.iter().chain(others.iter().map(|(_, line)| line));
        match lines.map(|line| explained(line)).rfind(|(rule, ..)| *rule == SLOW_QUERY) {
            Some((rule, text, remedy)) => {
                self.told(rule, format!("{wrong}, and meanwhile {text}"), Vec::new(), remedy)
            }
            None => self.told("slow", wrong, Vec::new(), "its trace shows where the time went"),
        }
    }

    /// What a service itself has against a request.
    fn by_service(&self, facts: &Facts) -> Cause {
        let Self { url, status, service, printed, .. } = self;
        let service = service.as_deref().unwrap_or("the service");
        let first =
            Reason::new(format!("{service} itself answers {status}"), format!("curl -i '{url}'"));
        // What it printed while it was asked is about this request.
        let Some(line) = telling(printed).filter(|_| *status >= 500) else {
            let remedy =
                "look at what the service has against the request: the gateway has passed it on";
            return self.told("answered", format!("{url} gets {status}"), vec![first], remedy);
        };
        let line = meaning(printed).map_or(line, |known| known.line);
        let name = service.rsplit('/').next().unwrap_or(service);
        let printed = Reason::printed(name, line, format!("synod logs {service} --tail 50"));
        self.followed(line, vec![first, printed], facts)
    }

    /// Goes from the line that the service printed to those that it has called, as long as their addresses lead on.
    fn followed(&self, line: &str, mut why: Vec<Reason>, facts: &Facts) -> Cause {
        let gets = format!("{} gets {}", self.url, self.status);
        let mut way: Vec<_> =
            self.names().and_then(|name| facts.service(name)).into_iter().collect();
        let mut line = line.to_owned();
        while let Some(caller) = way.last() {
            let missed = facts.missed(caller, &line, |other| !other.is_well());
            let behind =
                missed.and_then(|missed| causes(facts, Some(missed.name())).into_iter().next());
            if let Some(behind) = behind {
                why.extend(behind.why);
                return Cause { wrong: format!("{gets}: {}", behind.wrong), why, ..behind };
            }
            let is_new = |called: &&Service| way.iter().all(|one| one.name() != called.name());
            let Some(called) = facts.at(&line).filter(is_new) else { break };
            let Some(error) = self.error_of(called) else { break };
            why.push(called.quoted(&error));
            line = error;
            way.push(called);
        }
        let (rule, text, remedy) = explained(&line);
        let again = facts.at(&line).filter(|_| rule == NOBODY_LISTENS).map(Service::ask_again);
        let (text, remedy) = (facts.named(&text), again.as_deref().unwrap_or(remedy));
        let [_, .., last] = way[..] else {
            return self.told(rule, format!("{gets}: {text}"), why, remedy);
        };
        let (app, name) = last.name();
        let cause =
            self.told(rule, format!("{gets}: it failed in {app}/{name}: {text}"), why, remedy);
        Cause { service: Some(name.into()), ..cause }
    }

    /// The error that another service printed meanwhile.
    fn error_of(&self, service: &Service) -> Option<String> {
        let lines = self.others.iter().filter(|(name, _)| name == service.name().1);
        let lines: Vec<_> = lines.map(|(_, line)| line.clone()).collect();
        meaning(&lines).map(|known| known.line).or_else(|| last_error(&lines)).map(str::to_owned)
    }
}

/// The port of a URL that begins with `http:`.
fn port(url: &str) -> &str {
    let authority = url.split('/').nth(2).unwrap_or_default();
    authority.rsplit_once(':').map_or("80", |(_, port)| port)
}
