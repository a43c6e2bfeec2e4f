//! Diagnoses a request from the gateway's response.

use crate::output::{evidence_lines, explain_line, is_hang_up, request_error};
use crate::rules::{CONNECTION_FAILED, FAILED, SLOW_QUERY, UNKNOWN, UNKNOWN_REMEDY};
use crate::{
    Cause, GatewayResponse, Reason, SLOW_MS, ServiceFacts, SystemFacts, diagnose_services,
};

/// The rule of a finding about a call that the mesh denied.
pub const MESH_DENIED: &str = "mesh-denied";

/// Returns the causes of a failed or slow response, or nothing if the response is fine.
#[must_use]
pub fn diagnose_response(response: &GatewayResponse, facts: &SystemFacts) -> Vec<Cause> {
    let GatewayResponse { url, status, cause, detail, .. } = response;
    if let Some(cause) = response.diagnose_redirects() {
        return vec![cause];
    }
    let Some(cause) = cause else {
        return match *status {
            400.. => vec![response.diagnose_service_error(facts)],
            _ if response.took_ms >= SLOW_MS => vec![response.diagnose_slow()],
            _ => Vec::new(),
        };
    };
    let detail = detail.as_deref().unwrap_or(cause);
    let first_reason = Reason::new(format!("gateway error: {detail}"), format!("curl -i '{url}'"));
    if cause == "mesh_denied" {
        return vec![response.diagnose_mesh_denial(detail)];
    }
    if cause == "no_route" {
        let remedy = "use a URL that `synod ps` lists, or add a `[route.NAME]` with this host and path \
             and run `synod up`";
        return vec![response.new_cause(
            "no-route",
            format!("{url} matches no route"),
            vec![first_reason],
            remedy,
        )];
    }
    if let Some(service) = response.target().and_then(|name| facts.service(name))
        && service.is_healthy()
        && is_hang_up(detail)
        && let Some(line) = request_error(&response.output)
    {
        return vec![response.follow_calls(
            line,
            vec![first_reason, service.quote_line(line)],
            facts,
        )];
    }
    let mut upstream_causes: Vec<Cause> = match response.target() {
        Some((app, _)) if cause == "timeout" => {
            find_slow_query(response, app, facts).into_iter().collect()
        }
        Some(service) => diagnose_services(facts, Some(service)),
        None => Vec::new(),
    };
    let Some(top_cause) = upstream_causes.first_mut() else {
        let remedy = "`synod logs` shows what the service did meanwhile; the route's `timeout` limits the \
             response time";
        let problem = format!("{url} gets {status}: {detail}");
        return vec![response.new_cause("gateway", problem, vec![first_reason], remedy)];
    };
    top_cause.problem = format!("{url} gets {status}: {}", top_cause.problem);
    top_cause.reasons.insert(0, first_reason);
    upstream_causes
}

/// Looks for a slow query in what the app's other services printed during the request.
fn find_slow_query(response: &GatewayResponse, app: &str, facts: &SystemFacts) -> Option<Cause> {
    let lines = response.other_output.iter().rev();
    let lines = lines.filter_map(|(name, line)| Some((facts.service((app, name))?, line)));
    let mut explained_lines = lines.map(|(service, line)| (service, line, explain_line(line)));
    let (service, line, (rule, text, remedy)) =
        explained_lines.find(|(.., (rule, ..))| *rule == SLOW_QUERY)?;
    // Only a trace could prove that the query belongs to this request.
    let problem = format!("it timed out, most likely because {text}");
    let cause = response.new_cause(rule, problem, vec![service.quote_line(line)], remedy);
    Some(Cause { service: Some(service.name().1.into()), ..cause })
}

impl GatewayResponse {
    /// Returns whether the service printed an error during the request.
    #[must_use]
    pub fn has_error(&self) -> bool {
        request_error(&self.output).is_some()
    }

    /// Returns the app and the service that the request was routed to.
    fn target(&self) -> Option<(&str, &str)> {
        self.service.as_deref()?.split_once('/')
    }

    fn new_cause(
        &self,
        rule: &'static str,
        problem: String,
        reasons: Vec<Reason>,
        remedy: &str,
    ) -> Cause {
        let (app, service) = self.target().unzip();
        let [app, service] = [app, service].map(|name| name.map(str::to_owned));
        Cause { app, service, rule, problem, reasons, remedy: remedy.into() }
    }

    /// Detects redirect loops, and redirects that the gateway cannot serve.
    fn diagnose_redirects(&self) -> Option<Cause> {
        let Self { url, redirects, .. } = self;
        let (last, before) = redirects.split_last()?;
        let host = |url: &str| url.split(['/', ':']).nth(3).map(str::to_owned);
        let step = |to| Reason::new(format!("redirects to {to}"), format!("curl -i '{to}'"));
        let reasons = || redirects.iter().map(step).collect();
        if last.starts_with("http:") && host(last) == host(url) && port(last) != port(url) {
            let remedy = "make the service redirect to relative URLs, as nginx does with \
                 `absolute_redirect off`, or to the host in `x-forwarded-host`";
            let problem = format!("{url} redirects to port {}, bypassing the gateway", port(last));
            return Some(self.new_cause("redirect-past-gateway", problem, reasons(), remedy));
        }
        let (rule, problem) = if last == url || before.contains(last) {
            ("endless-redirect", format!("{url} redirects in a loop"))
        } else if last.starts_with("https:") && host(last) == host(url) {
            (
                "redirect-to-https",
                format!("{url} redirects to https, which the gateway does not serve"),
            )
        } else {
            return None;
        };
        let remedy = "make the service serve one of these URLs without a redirect; if a proxy in front of \
             Synod terminates TLS, the service must trust its `x-forwarded-proto`";
        Some(self.new_cause(rule, problem, reasons(), remedy))
    }

    fn diagnose_mesh_denial(&self, detail: &str) -> Cause {
        let (app, service) = self.target().unwrap_or(("APP", "SERVICE"));
        let rules = format!("synod mesh rules {app}");
        let (caller, remedy) = match &self.route {
            Some(route) => (
                format!("the request reaches {service} as the caller route.{route}"),
                format!("add a rule for route.{route} to the list of {service} in `[allow]`"),
            ),
            None => (
                "without a route, the caller is a process outside the mesh".to_owned(),
                format!(
                    "call {service} through a `[route.NAME]`, or list \"node.*\" beside its other \
                     callers in `[allow]`"
                ),
            ),
        };
        let problem = format!("{} gets 403: {detail}", self.url);
        self.new_cause(MESH_DENIED, problem, vec![Reason::new(caller, rules)], &remedy)
    }

    /// Diagnoses a successful but slow response.
    fn diagnose_slow(&self) -> Cause {
        let Self { url, status, took_ms, output, other_output, .. } = self;
        let problem = format!("{url} gets {status} after {took_ms} ms");
        let lines = output.iter().chain(other_output.iter().map(|(_, line)| line));
        match lines.map(|line| explain_line(line)).rfind(|(rule, ..)| *rule == SLOW_QUERY) {
            Some((rule, text, remedy)) => {
                self.new_cause(rule, format!("{problem}, and meanwhile {text}"), Vec::new(), remedy)
            }
            None => {
                self.new_cause("slow", problem, Vec::new(), "its trace shows where the time went")
            }
        }
    }

    /// Diagnoses an error status that came from the service and not from the gateway.
    fn diagnose_service_error(&self, facts: &SystemFacts) -> Cause {
        let Self { url, status, service, output, .. } = self;
        let service = service.as_deref().unwrap_or("the service");
        let first_reason =
            Reason::new(format!("{service} itself returned {status}"), format!("curl -i '{url}'"));
        let problem = format!("{url} gets {status}");
        let mut reasons = vec![first_reason];
        if *status < 500 {
            let remedy =
                "check why the service returns this status; the gateway forwarded the request";
            return self.new_cause("answered", problem, reasons, remedy);
        }
        let name = service.rsplit('/').next().unwrap_or(service);
        let quote =
            |line| Reason::from_output(name, line, format!("synod logs {service} --tail 50"));
        let target = self.target().and_then(|name| facts.service(name));
        let is_background = |line| target.is_some_and(|it| it.is_background_error(line, facts));
        if let Some(line) = request_error(output).filter(|line| !is_background(line)) {
            reasons.push(quote(line));
            return self.follow_calls(line, reasons, facts);
        }
        reasons.extend(evidence_lines(output).map(|(_, line)| quote(line)));
        let rule = if reasons.len() > 1 { FAILED } else { "answered" };
        self.new_cause(rule, format!("{problem}; {UNKNOWN}"), reasons, UNKNOWN_REMEDY)
    }

    /// Follows the addresses in error lines from service to service, starting at `line`.
    fn follow_calls(&self, line: &str, mut reasons: Vec<Reason>, facts: &SystemFacts) -> Cause {
        let prefix = format!("{} gets {}", self.url, self.status);
        let mut chain: Vec<_> =
            self.target().and_then(|name| facts.service(name)).into_iter().collect();
        let mut line = line.to_owned();
        while let Some(caller) = chain.last() {
            let unreachable = facts.unreachable_service(caller, &line, |other| !other.is_healthy());
            let upstream = unreachable.and_then(|unreachable| {
                diagnose_services(facts, Some(unreachable.name())).into_iter().next()
            });
            if let Some(upstream) = upstream {
                reasons.extend(upstream.reasons);
                return Cause {
                    problem: format!("{prefix}: {}", upstream.problem),
                    reasons,
                    ..upstream
                };
            }
            let is_new =
                |callee: &&ServiceFacts| chain.iter().all(|item| item.name() != callee.name());
            let Some(callee) = facts.service_mentioned_in(&line).filter(is_new) else { break };
            let Some(error) = self.error_printed_by(callee) else { break };
            reasons.push(callee.quote_line(&error));
            line = error;
            chain.push(callee);
        }
        let (rule, text, remedy) = explain_line(&line);
        let retry_hint = facts
            .service_mentioned_in(&line)
            .filter(|_| rule == CONNECTION_FAILED)
            .map(ServiceFacts::retry_remedy);
        let (text, remedy) =
            (facts.with_service_name(&text), retry_hint.as_deref().unwrap_or(remedy));
        let [_, .., last] = chain[..] else {
            return self.new_cause(rule, format!("{prefix}: {text}"), reasons, remedy);
        };
        let (app, name) = last.name();
        let cause = self.new_cause(
            rule,
            format!("{prefix}: it failed in {app}/{name}: {text}"),
            reasons,
            remedy,
        );
        Cause { service: Some(name.into()), ..cause }
    }

    /// Returns the error that another service printed during the request.
    fn error_printed_by(&self, service: &ServiceFacts) -> Option<String> {
        let lines = self.other_output.iter().filter(|(name, _)| name == service.name().1);
        let lines: Vec<_> = lines.map(|(_, line)| line.clone()).collect();
        request_error(&lines).map(str::to_owned)
    }
}

/// Returns the port of an `http:` URL.
fn port(url: &str) -> &str {
    let authority = url.split('/').nth(2).unwrap_or_default();
    authority.rsplit_once(':').map_or("80", |(_, port)| port)
}
