//! The policies of routes, and the resilience settings of routes and services.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::Listener;

/// The policies of a route, with those of its `[policy.NAME]` tables merged in.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Policies {
    /// The names of the merged tables.
    pub shared: Vec<String>,
    /// The permitted addresses and CIDR ranges; empty for all.
    pub allow: Vec<String>,
    /// The refused addresses and ranges. They take precedence over `allow`.
    pub deny: Vec<String>,
    pub cors: Option<Cors>,
    pub auth: Option<Auth>,
    pub rates: Vec<RateLimit>,
    /// The maximum number of requests in flight.
    pub concurrency: Option<u32>,
    /// The maximum size of a request body, in bytes.
    pub max_body: Option<u64>,
    pub request_headers: HeaderChanges,
    pub response_headers: HeaderChanges,
    pub compress: bool,
    pub resilience: Resilience,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cors {
    /// Exact origins, origins such as `https://*.example.org`, or `*`.
    pub origins: Vec<String>,
    pub methods: Vec<String>,
    pub headers: Vec<String>,
    pub expose: Vec<String>,
    pub credentials: bool,
    pub max_age: Duration,
}

/// A request must pass one of `jwt`, `keys` and `basic`, if any is set, and each other method.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Auth {
    pub jwt: Option<JwtAuth>,
    pub keys: Option<ApiKeyAuth>,
    /// The name of the secret with each user's password.
    pub basic: BTreeMap<String, String>,
    /// The name of the secret with the PEM certificates of the CAs that issue client certificates.
    pub client_ca: Option<String>,
    pub forward: Option<ForwardAuth>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JwtAuth {
    pub keys: JwtKeys,
    pub issuer: String,
    /// The token must name one of these.
    pub audience: Vec<String>,
    /// The token must have all of these.
    pub scopes: Vec<String>,
    /// Each claim must equal or contain one of its values. Dots select nested claims.
    pub claims: BTreeMap<String, Vec<String>>,
    /// The claims to pass to the service, by lower-case header name.
    pub headers: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JwtKeys {
    Jwks(AuthEndpoint),
    /// The name of a secret with an HMAC key.
    Secret(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthEndpoint {
    Service(Listener),
    Url(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiKeyAuth {
    /// The lower-case name of the header that carries the key.
    pub header: String,
    /// The name of the secret with each consumer's key.
    pub consumers: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwardAuth {
    pub to: AuthEndpoint,
    /// The lower-case response headers to copy to the request. The first names the consumer.
    pub headers: Vec<String>,
    pub timeout: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RateLimit {
    pub limit: u32,
    pub period: Duration,
    /// The number of requests that may arrive at once.
    pub burst: u32,
    pub by: RateKey,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RateKey {
    Address,
    Consumer,
    Header(String),
    /// All requests share one limit.
    Route,
}

/// Header names are in lower case.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeaderChanges {
    pub set: BTreeMap<String, String>,
    pub add: BTreeMap<String, String>,
    pub remove: Vec<String>,
}

/// The handling of failing and slow instances. A route's settings override those of its target.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resilience {
    pub retry: Option<Retry>,
    /// The time limit of a call. The proxy passes the remaining time on, and honors a caller's.
    pub deadline: Option<Duration>,
    pub breaker: Option<Breaker>,
    pub balance: Option<Balance>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Retry {
    /// The maximum number of attempts, including the first.
    pub attempts: u32,
    /// The response statuses to retry. Connection failures and timeouts are always retried.
    pub on: Vec<u16>,
    /// The upper-case methods that may be retried.
    pub methods: Vec<String>,
    /// The timeout for the response head of one attempt.
    pub timeout: Option<Duration>,
    pub backoff: Duration,
    /// The maximum number of retries, as a percentage of recent requests.
    pub budget_percent: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Breaker {
    /// The number of consecutive failures that ejects an instance.
    pub failures: u32,
    /// The duration of the first ejection.
    pub eject: Duration,
    pub max_ejected_percent: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Balance {
    Latency,
    RoundRobin,
}
