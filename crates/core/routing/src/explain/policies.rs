//! Describes the policies of a route.

use std::fmt;

use serde::{Deserialize, Serialize};
use synod_spec::{Auth, Balance, HeaderChanges, RateKey, RateLimit, Resilience, Route, StickyKey};
use synod_text::{format_duration, format_size};

use super::RouteExplainer;
use crate::HttpRoute;

/// One policy of a route.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ExplainedPolicy {
    pub name: String,
    /// A summary of the settings, for people.
    pub settings: String,
    /// The number of requests rejected since the daemon started, or null for a policy that rejects
    /// none. Entries with the same name share one count.
    pub rejected: Option<u64>,
}

impl fmt::Display for ExplainedPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name, self.settings)?;
        self.rejected.map_or(Ok(()), |count| write!(f, " ({count} rejected)"))
    }
}

/// A policy's name, and its settings if it is in use.
type PolicySummary = (&'static str, Option<String>);

impl RouteExplainer<'_> {
    /// Returns the route's policies, in the order in which they apply.
    #[must_use]
    pub fn policies(&self, route: &HttpRoute) -> Vec<ExplainedPolicy> {
        let count = |name| (self.rejections)(route, name);
        let mut checks = checks(route);
        let has_failed = route.is_protected() && count("unavailable") > 0;
        checks.push(("unavailable", has_failed.then(|| "a policy could not be evaluated".into())));
        let checks = checks.into_iter().map(|summary| (summary, true));
        let changes = changes(&route.spec).into_iter().map(|summary| (summary, false));
        let policies = checks.chain(changes).filter_map(|((name, settings), can_reject)| {
            let (settings, rejected) = (settings?, can_reject.then(|| count(name)));
            Some(ExplainedPolicy { name: name.to_owned(), settings, rejected })
        });
        policies.collect()
    }
}

/// Returns the policies that can reject a request, by the labels of their counters.
fn checks(route: &HttpRoute) -> Vec<PolicySummary> {
    let policies = &route.spec.policies;
    let rates = |is_after_auth| {
        let rates =
            policies.rates.iter().filter(|it| route.needs_identity(&it.by) == is_after_auth);
        join(rates.map(describe_rate))
    };
    let denied = policies.deny.iter().map(|range| format!("deny {range}"));
    vec![
        ("address", join(denied.chain(policies.allow.iter().map(|it| format!("allow {it}"))))),
        ("cors", policies.cors.as_ref().map(|cors| cors.origins.join(", "))),
        ("rate", rates(false)),
        ("max_body", policies.max_body.map(format_size)),
        ("concurrency", policies.concurrency.map(|limit| limit.to_string())),
        ("auth", policies.auth.as_ref().map(describe_auth)),
        ("rate", rates(true)),
    ]
}

fn changes(Route { policies, sticky, .. }: &Route) -> Vec<PolicySummary> {
    let Resilience { retry, deadline, breaker, balance } = &policies.resilience;
    let sticky = sticky.as_ref().map(|key| match key {
        StickyKey::Address => "address".to_owned(),
        StickyKey::Consumer => "consumer".to_owned(),
        StickyKey::Cookie(name) => format!("cookie:{name}"),
        StickyKey::Header(name) => format!("header:{name}"),
    });
    vec![
        ("request_headers", describe_headers(&policies.request_headers)),
        ("sticky", sticky),
        ("deadline", deadline.map(format_duration)),
        ("retry", retry.as_ref().map(|retry| format!("{} attempts", retry.attempts))),
        ("breaker", breaker.map(|breaker| format!("after {} failures", breaker.failures))),
        ("balance", (*balance == Some(Balance::Latency)).then(|| "latency".into())),
        ("response_headers", describe_headers(&policies.response_headers)),
        ("compress", policies.compress.then(|| "on".into())),
    ]
}

fn describe_rate(rate: &RateLimit) -> String {
    let by = match &rate.by {
        RateKey::Address => "address",
        RateKey::Consumer => "consumer",
        RateKey::Header(name) => &format!("header:{name}"),
        RateKey::Route => "route",
    };
    format!("{} per {} by {by}", rate.limit, format_duration(rate.period))
}

fn describe_auth(auth: &Auth) -> String {
    let alternatives = [
        auth.jwt.as_ref().map(|jwt| format!("JWT from {}", jwt.issuer)),
        auth.keys.as_ref().map(|keys| format!("API key in {}", keys.header)),
        (!auth.basic.is_empty()).then(|| "basic".into()),
    ];
    let alternatives = alternatives.into_iter().flatten().collect::<Vec<_>>().join(" or ");
    let required = [
        auth.client_ca.as_ref().map(|_| "client certificate"),
        Some(&*alternatives).filter(|text| !text.is_empty()),
        auth.forward.as_ref().map(|_| "forward-auth"),
    ];
    required.into_iter().flatten().collect::<Vec<_>>().join(", and ")
}

/// Omits the values, which may be credentials.
fn describe_headers(changes: &HeaderChanges) -> Option<String> {
    let removed = changes.remove.iter().map(|name| format!("remove {name}"));
    let set = changes.set.keys().map(|name| format!("set {name}"));
    join(removed.chain(set).chain(changes.add.keys().map(|name| format!("add {name}"))))
}

fn join(parts: impl Iterator<Item = String>) -> Option<String> {
    parts.reduce(|text, part| text + ", " + &part)
}
