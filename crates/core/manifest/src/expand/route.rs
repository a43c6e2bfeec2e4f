//! Renders routes and their policies, as dotted keys.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Display, Write as _};
use std::time::Duration;

use synod_spec::{
    Auth, AuthEndpoint, Balance, JwtAuth, JwtKeys, Policies, RateKey, RateLimit, Resilience, Route,
    RouteAction, RouteTls, StickyKey,
};
use synod_text::{format_duration, format_size};

use super::{array, format_endpoint, format_key, quote_literal};

/// Appends `key = value` lines to a table.
pub(super) struct KeyWriter<'a>(pub(super) &'a mut String);

impl KeyWriter<'_> {
    /// Each route has all its settings, so shared policies are written as empty tables.
    pub(super) fn routes(&mut self, routes: &BTreeMap<String, Route>) {
        let mut shared = BTreeSet::new();
        for route in routes.values() {
            let _ = writeln!(self.0, "\n[route.{}]", format_key(&route.name));
            if route.is_tcp() {
                self.action(route);
            } else {
                self.http_route(route);
            }
            self.policies(&route.policies);
            shared.extend(&route.policies.shared);
        }
        for name in shared {
            let _ = writeln!(self.0, "\n[policy.{}] # merged into its routes", format_key(name));
        }
    }

    fn http_route(&mut self, route: &Route) {
        match &route.attached_to {
            Some(to) => self.text("for", &format!("{}:{}", to.service, to.port)),
            None => self.text("host", &route.host),
        }
        self.text("path", &route.path);
        self.optional("exact", route.conditions.exact.then_some(true));
        self.list("methods", &route.conditions.methods);
        self.map("headers", &route.conditions.headers, quote_literal);
        self.map("query", &route.conditions.query, quote_literal);
        self.action(route);
        self.optional("timeout", (!route.timeout.is_zero()).then(|| duration(route.timeout)));
        self.optional("rewrite.host", route.rewrite.host.as_deref().map(quote_literal));
        self.optional("rewrite.prefix", route.rewrite.prefix.as_deref().map(quote_literal));
        self.optional("rewrite.path", route.rewrite.path.as_deref().map(quote_literal));
        match &route.sticky {
            Some(StickyKey::Address) => self.text("sticky", "address"),
            Some(StickyKey::Consumer) => self.text("sticky", "consumer"),
            Some(StickyKey::Cookie(name)) => self.text("sticky", &format!("cookie:{name}")),
            Some(StickyKey::Header(name)) => self.text("sticky", &format!("header:{name}")),
            None => {}
        }
        match &route.tls {
            Some(RouteTls::Acme) => self.text("tls", "auto"),
            Some(RouteTls::Local) => self.text("tls", "local"),
            Some(RouteTls::Secrets { cert, key }) => {
                self.value("tls.cert", secret(cert));
                self.value("tls.key", secret(key));
            }
            None => {}
        }
    }

    fn action(&mut self, route: &Route) {
        match &route.action {
            RouteAction::Aggregate(parts) => {
                for (name, part) in parts {
                    let key = |field| format!("aggregate.{}.{field}", format_key(name));
                    self.text(&key("call"), &format_endpoint(&part.call));
                    self.value(&key("optional"), part.optional);
                    self.optional(&key("timeout"), part.timeout.map(duration));
                }
            }
            RouteAction::Forward => {}
            RouteAction::Redirect(redirect) => {
                self.optional("redirect.scheme", redirect.scheme.as_deref().map(quote_literal));
                self.optional("redirect.host", redirect.host.as_deref().map(quote_literal));
                self.optional("redirect.port", redirect.port);
                self.value("redirect.status", redirect.status);
            }
            RouteAction::Respond(response) => {
                self.value("respond.status", response.status);
                self.text("respond.type", &response.content_type);
                self.text("respond.body", &response.body);
            }
            RouteAction::Tcp { port } => self.value("tcp", port),
        }
        let targets = route.to.iter().map(|target| {
            let endpoint = format!("{}:{}", target.service, target.port);
            format!("{{ service = {}, weight = {} }}", quote_literal(&endpoint), target.weight)
        });
        self.optional("to", (!route.to.is_empty()).then(|| array(targets)));
    }

    fn policies(&mut self, policies: &Policies) {
        self.list("policy", &policies.shared);
        self.list("allow", &policies.allow);
        self.list("deny", &policies.deny);
        if let Some(cors) = &policies.cors {
            self.list("cors.origins", &cors.origins);
            self.list("cors.methods", &cors.methods);
            self.value("cors.headers", strings(&cors.headers));
            self.list("cors.expose", &cors.expose);
            self.value("cors.credentials", cors.credentials);
            self.value("cors.max_age", duration(cors.max_age));
        }
        if let Some(auth) = &policies.auth {
            self.auth(auth);
        }
        if !policies.rates.is_empty() {
            self.value("rate", array(policies.rates.iter().map(rate)));
        }
        self.optional("concurrency", policies.concurrency);
        self.optional("max_body", policies.max_body.map(|size| quote_literal(&format_size(size))));
        for (side, changes) in
            [("request", &policies.request_headers), ("response", &policies.response_headers)]
        {
            self.map(&format!("{side}_headers.set"), &changes.set, quote_literal);
            self.map(&format!("{side}_headers.add"), &changes.add, quote_literal);
            self.list(&format!("{side}_headers.remove"), &changes.remove);
        }
        self.optional("compress", policies.compress.then_some(true));
        self.resilience(&policies.resilience);
    }

    fn auth(&mut self, auth: &Auth) {
        if let Some(jwt) = &auth.jwt {
            self.jwt(jwt);
        }
        if let Some(keys) = &auth.keys {
            self.text("auth.keys.header", &keys.header);
            self.map("auth.keys.consumers", &keys.consumers, secret);
        }
        self.map("auth.basic", &auth.basic, secret);
        self.optional("auth.client_ca", auth.client_ca.as_deref().map(secret));
        if let Some(forward) = &auth.forward {
            self.endpoint("auth.forward.to", &forward.to);
            self.list("auth.forward.headers", &forward.headers);
            self.value("auth.forward.timeout", duration(forward.timeout));
        }
    }

    fn jwt(&mut self, jwt: &JwtAuth) {
        match &jwt.keys {
            JwtKeys::Jwks(endpoint) => self.endpoint("auth.jwt.jwks", endpoint),
            JwtKeys::Secret(name) => self.value("auth.jwt.secret", secret(name)),
        }
        self.text("auth.jwt.issuer", &jwt.issuer);
        self.list("auth.jwt.audience", &jwt.audience);
        self.list("auth.jwt.scopes", &jwt.scopes);
        for (name, values) in &jwt.claims {
            self.list(&format!("auth.jwt.claims.{}", format_key(name)), values);
        }
        self.map("auth.jwt.headers", &jwt.headers, quote_literal);
    }

    pub(super) fn resilience(&mut self, resilience: &Resilience) {
        if let Some(retry) = &resilience.retry {
            self.value("retry.attempts", retry.attempts);
            self.value("retry.on", array(retry.on.iter().map(u16::to_string)));
            self.list("retry.methods", &retry.methods);
            self.optional("retry.timeout", retry.timeout.map(duration));
            self.value("retry.backoff", duration(retry.backoff));
            self.text("retry.budget", &format!("{}%", retry.budget_percent));
        }
        self.optional("deadline", resilience.deadline.map(duration));
        if let Some(breaker) = resilience.breaker {
            self.value("breaker.failures", breaker.failures);
            self.value("breaker.eject", duration(breaker.eject));
            self.text("breaker.max_ejected", &format!("{}%", breaker.max_ejected_percent));
        }
        match resilience.balance {
            Some(Balance::Latency) => self.text("balance", "latency"),
            Some(Balance::RoundRobin) => self.text("balance", "round-robin"),
            None => {}
        }
    }

    fn endpoint(&mut self, key: &str, endpoint: &AuthEndpoint) {
        match endpoint {
            AuthEndpoint::Service(listener) => self.text(key, &format_endpoint(listener)),
            AuthEndpoint::Url(url) => self.text(key, url),
        }
    }

    fn value(&mut self, key: &str, value: impl Display) {
        // Writing to a string cannot fail.
        let _ = writeln!(self.0, "{key} = {value}");
    }

    fn optional(&mut self, key: &str, value: Option<impl Display>) {
        if let Some(value) = value {
            self.value(key, value);
        }
    }

    fn text(&mut self, key: &str, text: &str) {
        self.value(key, quote_literal(text));
    }

    /// Omits an empty list.
    fn list(&mut self, key: &str, values: &[String]) {
        self.optional(key, (!values.is_empty()).then(|| strings(values)));
    }

    fn map(&mut self, key: &str, values: &BTreeMap<String, String>, format: fn(&str) -> String) {
        for (name, value) in values {
            self.value(&format!("{key}.{}", format_key(name)), format(value));
        }
    }
}

fn rate(RateLimit { limit, period, burst, by }: &RateLimit) -> String {
    let by = match by {
        RateKey::Address => "address",
        RateKey::Consumer => "consumer",
        RateKey::Header(name) => &format!("header:{name}"),
        RateKey::Route => "route",
    };
    let (period, by) = (format_duration(*period), quote_literal(by));
    format!("{{ limit = \"{limit}/{period}\", burst = {burst}, by = {by} }}")
}

fn strings(values: &[String]) -> String {
    array(values.iter().map(|value| quote_literal(value)))
}

fn duration(duration: Duration) -> String {
    quote_literal(&format_duration(duration))
}

fn secret(name: &str) -> String {
    quote_literal(&format!("secret.{name}"))
}
