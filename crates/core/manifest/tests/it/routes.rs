//! Tests of routes and their policies.

use std::time::Duration;

use synod_manifest::{ManifestOptions, expand};
use synod_spec::{AuthEndpoint, JwtKeys, RateKey, RateLimit, RouteAction, RouteTls};

use crate::{app, read, read_with, render};

const SERVICES: &str = r#"
app = "shop"
secret = { key = {}, short.generate = "8B" }
service.api = { run = "x", ports = { http = "auto", sql.proto = "tcp" } }
service.orders = { run = "x", ports.http = "auto" }
service.tips = { run = "x", ports.http = "auto" }
service.users = { run = "x", ports.http = "auto" }
"#;

#[test]
fn reads_a_public_api_and_an_aggregated_page() {
    let routes = r#"
[route.api]
host = "api.example.org"
path = "/v1"
strip = true
tls = "auto"                     # ACME; or "local", or a certificate and key from secrets
auth.jwt = { jwks = "https://id.example.org/keys", issuer = "https://id.example.org", audience = "api" }
rate = { limit = "100/s", by = "consumer" }   # or "address", or "header:NAME"
to = "api"

[route.order-page]
path = "/pages/orders/{id}"
aggregate.order = "orders:/orders/{id}"
aggregate.buyer = "users:/users/{order.buyer}"
aggregate.tips = { call = "tips:/for/{id}", optional = true, timeout = "50ms" }
"#;
    let routes = app(&format!("{SERVICES}{routes}")).routes;
    let api = &routes["api"];
    assert_eq!((api.rewrite.prefix.as_deref(), &api.tls), (Some("/"), &Some(RouteTls::Acme)));
    let (period, by) = (Duration::from_secs(1), RateKey::Consumer);
    assert_eq!(api.policies.rates, [RateLimit { limit: 100, period, burst: 100, by }]);
    assert_eq!(routes["order-page"].service_names(), ["orders", "tips", "users"].into());
}

#[test]
fn every_key_survives_expansion() {
    let parsed = app(include_str!("../../testdata/gateway.toml"));
    assert_eq!(app(&expand(&parsed)), parsed);
}

#[test]
fn routes_override_policies_and_profiles_override_both() {
    let text = SERVICES.to_owned()
        + r#"
        policy.users.auth.jwt = { secret = "secret.key", issuer = "i", audience = "a" }
        policy.small = { max_body = "1B", concurrency = 1 }
        route.r = { to = "api", policy = ["users", "small"], concurrency = 2, auth.jwt.scopes = "s" }
        profile.prod.policy.users.auth.jwt.jwks = "https://example.org"
        profile.prod.route.r.respond.status = 503
    "#;
    let policies = &app(&text).routes["r"].policies;
    assert_eq!((policies.max_body, policies.concurrency), (Some(1), Some(2)));
    let jwt = policies.auth.clone().unwrap().jwt.unwrap();
    assert_eq!((jwt.keys, jwt.scopes), (JwtKeys::Secret("key".into()), vec!["s".to_owned()]));

    let options = ManifestOptions { profile: Some("prod".into()), ..ManifestOptions::default() };
    let route = read_with(&text, &options).unwrap().routes.remove("r").unwrap();
    assert!(route.to.is_empty() && matches!(route.action, RouteAction::Respond(_)));
    let keys = route.policies.auth.unwrap().jwt.unwrap().keys;
    assert_eq!(keys, JwtKeys::Jwks(AuthEndpoint::Url("https://example.org".into())));
}

/// Each row has the lines of `[route.r]`, the text that its only problem points at, and a part of
/// the message. A row without a problem is valid.
#[test]
fn problems_point_at_their_cause() {
    for row in
        include_str!("../../testdata/route_problems.txt").lines().filter(|row| !row.is_empty())
    {
        let cells: Vec<_> = row.split(" | ").collect();
        let text = format!("{SERVICES}[route.r]\n{}", cells[0].replace("; ", "\n"));
        let problems = read(&text).err().unwrap_or_default();
        let is_expected = match (&cells[1..], &problems[..]) {
            ([], []) => true,
            ([place, message], [problem]) => {
                text[problem.span.start..].starts_with(place) && problem.message.contains(message)
            }
            _ => false,
        };
        assert!(is_expected, "{row}\n{}", render(&text, &problems));
    }
}
