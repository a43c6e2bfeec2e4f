//! The serialization of routes and their policies.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_spec::{
    AggregatePart, ApiKeyAuth, Auth, AuthEndpoint, Balance, Breaker, Cors, DirectResponse,
    ForwardAuth, HeaderChanges, JwtAuth, JwtKeys, Listener, Policies, RateKey, RateLimit, Redirect,
    Resilience, Retry, Rewrite, Route, RouteAction, RouteConditions, RouteTarget, RouteTls,
    ServicePort, StickyKey,
};

use super::{fields, variants, words};

fields!(Route {
    name: String,
    host: String,
    path: String,
    to: Vec<RouteTarget>,
    timeout: Duration,
} optional {
    conditions: RouteConditions,
    action: RouteAction,
    rewrite: Rewrite,
    sticky: Option<StickyKey>,
    tls: Option<RouteTls>,
    policies: Policies,
    attached_to: Option<ServicePort>,
});

fields!(ServicePort { service: String, port: String });

fields!(RouteTarget { service: String, port: String, weight: u32 });

fields!(RouteConditions {} optional {
    exact: bool,
    methods: Vec<String>,
    headers: BTreeMap<String, String>,
    query: BTreeMap<String, String>,
});

variants!(RouteAction {
    Aggregate(parts: BTreeMap<String, AggregatePart>),
    Forward,
    Redirect(redirect: Redirect),
    Respond(response: DirectResponse),
    Tcp { port: u16 },
});

fields!(AggregatePart { call: Listener } optional { optional: bool, timeout: Option<Duration> });

fields!(Redirect { status: u16 } optional {
    scheme: Option<String>,
    host: Option<String>,
    port: Option<u16>,
});

fields!(DirectResponse { status: u16, content_type: String, body: String });

fields!(Rewrite {} optional { host: Option<String>, prefix: Option<String>, path: Option<String> });

variants!(StickyKey { Address, Consumer, Cookie(name: String), Header(name: String) });

variants!(RouteTls { Acme, Local, Secrets { cert: String, key: String } });

fields!(Policies {} optional {
    shared: Vec<String>,
    allow: Vec<String>,
    deny: Vec<String>,
    cors: Option<Cors>,
    auth: Option<Auth>,
    rates: Vec<RateLimit>,
    concurrency: Option<u32>,
    max_body: Option<u64>,
    request_headers: HeaderChanges,
    response_headers: HeaderChanges,
    compress: bool,
    resilience: Resilience,
});

fields!(Cors { origins: Vec<String>, methods: Vec<String>, max_age: Duration } optional {
    headers: Vec<String>,
    expose: Vec<String>,
    credentials: bool,
});

fields!(Auth {} optional {
    jwt: Option<JwtAuth>,
    keys: Option<ApiKeyAuth>,
    basic: BTreeMap<String, String>,
    client_ca: Option<String>,
    forward: Option<ForwardAuth>,
});

fields!(JwtAuth { keys: JwtKeys, issuer: String, audience: Vec<String> } optional {
    scopes: Vec<String>,
    claims: BTreeMap<String, Vec<String>>,
    headers: BTreeMap<String, String>,
});

variants!(JwtKeys { Jwks(endpoint: AuthEndpoint), Secret(name: String) });

variants!(AuthEndpoint { Service(listener: Listener), Url(url: String) });

fields!(ApiKeyAuth { header: String, consumers: BTreeMap<String, String> });

fields!(ForwardAuth { to: AuthEndpoint, headers: Vec<String>, timeout: Duration });

fields!(RateLimit { limit: u32, period: Duration, burst: u32, by: RateKey });

variants!(RateKey { Address, Consumer, Header(name: String), Route });

fields!(HeaderChanges {} optional {
    set: BTreeMap<String, String>,
    add: BTreeMap<String, String>,
    remove: Vec<String>,
});

fields!(Resilience {} optional {
    retry: Option<Retry>,
    deadline: Option<Duration>,
    breaker: Option<Breaker>,
    balance: Option<Balance>,
});

fields!(Retry {
    attempts: u32,
    on: Vec<u16>,
    methods: Vec<String>,
    timeout: Option<Duration>,
    backoff: Duration,
    budget_percent: u32,
});

fields!(Breaker { failures: u32, eject: Duration, max_ejected_percent: u32 });

words!(Balance { Latency = "latency", RoundRobin = "round-robin" });

#[cfg(test)]
mod tests {
    use std::path::Path;

    use synod_manifest::{ManifestOptions, parse};
    use synod_spec::App;

    use crate::format::{HasRepr, required_format};
    use crate::version::version;

    fn app(text: &str) -> App {
        parse(text, Path::new("/app.toml"), &ManifestOptions::default()).unwrap()
    }

    #[test]
    fn format_5_is_stable() {
        let app = app(include_str!("../../../../core/manifest/testdata/gateway.toml"));
        let golden = include_str!("../../testdata/format-5.json").trim_end();
        let stored = serde_json::to_string(&app.to_repr()).unwrap();
        assert!(stored == golden, "{stored}");
        assert_eq!(App::from_repr(serde_json::from_str(golden).unwrap()), app);
    }

    #[test]
    fn format_5_is_needed_only_where_used_and_restarts_nothing() {
        let plain = "app = 'a'\nroute.r.to = 's'\nservice.s.run = 'x'\nservice.s.ports.p = 'auto'";
        let version = |app: &App| version(&app.services["s"], None, None).unwrap();
        for (lines, format) in [
            ("route.r.strip = false", 1),
            ("route.r.strip = true", 5),
            ("route.r.allow = '::1'\nsecret.s = {}", 5),
            ("service.s.retry = {}\nsecret.s = {}", 5),
        ] {
            let changed = app(&format!("{plain}\n{lines}"));
            assert_eq!(required_format(&changed), format, "{lines}");
            assert_eq!(version(&changed), version(&app(plain)));
        }
    }
}
