//! A route's policies and action, compiled once and shared by its requests.

mod cors;
mod headers;
mod rates;

use std::cell::Cell;
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response};
use synod_auth::{AuthCache, Authenticator, SecretValues};
use synod_policy::AggregatePlan;
use synod_routing::{AddressFilter, HttpRoute, Rejection, RejectionKind};
use synod_spec::{Redirect, Route, RouteAction};

pub(crate) use self::cors::{CorsPolicy, preflight_method};
pub(crate) use self::headers::{HeaderEdits, add_vary, has_token, header_text};
pub(crate) use self::rates::{RateClient, RateHeaders, RateLimits};
use crate::traffic::{RouteCounters, TrafficCounters};
use crate::{GatewayCredentials, GatewaySecret};

pub(crate) struct PolicyChain {
    spec: Arc<Route>,
    secrets: Vec<Option<GatewaySecret>>,
    lacks_secret: bool,
    in_flight: Arc<AtomicU32>,
    /// Counts the requests that reach no target.
    pub(crate) counters: Arc<RouteCounters>,
    pub(crate) addresses: AddressFilter,
    pub(crate) cors: Option<CorsPolicy>,
    pub(crate) rates: RateLimits,
    /// An unusable secret fails only this step, so that the other policies keep their state.
    pub(crate) auth: Option<Result<Authenticator, String>>,
    pub(crate) host: Option<HeaderValue>,
    /// The value of `X-Forwarded-Prefix`, if the route replaces its prefix.
    pub(crate) prefix: Option<HeaderValue>,
    pub(crate) request_headers: HeaderEdits,
    pub(crate) response_headers: HeaderEdits,
    pub(crate) action: ChainAction,
}

pub(crate) enum ChainAction {
    Aggregate(AggregatePlan),
    Forward,
    Redirect(Redirect),
    Respond(Response<Bytes>),
}

impl PolicyChain {
    /// Compiles `route`. Unchanged limits share their state with `previous`.
    pub(crate) fn compile(
        route: &HttpRoute,
        credentials: &GatewayCredentials,
        auth_cache: &AuthCache,
        traffic: &TrafficCounters,
        previous: Option<&Arc<Self>>,
    ) -> Result<Arc<Self>, Box<dyn Error>> {
        let (spec, policies) = (&route.spec, &route.spec.policies);
        let secret = |name: &str| credentials.secret(&route.app, name).cloned();
        let secrets: Vec<_> = spec.secret_names().into_iter().map(secret).collect();
        if let Some(same) = previous.filter(|old| old.spec == *spec && old.secrets == secrets) {
            return Ok(same.clone());
        }
        let lacks_secret = Cell::new(false);
        let values = |name: &str| {
            lacks_secret.set(credentials.secret(&route.app, name).is_none());
            let GatewaySecret { current, previous } = secret(name)?;
            Some(SecretValues { current, previous })
        };
        let auth = policies.auth.as_ref().map(|auth| {
            Authenticator::new(auth, &route.app, &values, auth_cache)
                .map_err(|error| error.to_string())
        });
        let prefix = spec.rewrite.prefix.as_ref().map(|_| route.path.trim_end_matches('/'));
        Ok(Arc::new(Self {
            spec: spec.clone(),
            secrets,
            lacks_secret: lacks_secret.get(),
            in_flight: previous.map(|previous| previous.in_flight.clone()).unwrap_or_default(),
            counters: traffic.route_counters(&route.app, &route.name),
            addresses: AddressFilter::new(policies)?,
            cors: policies.cors.as_ref().map(CorsPolicy::new).transpose()?,
            rates: RateLimits::new(&policies.rates, previous.map(|previous| &previous.rates))?,
            auth,
            host: spec.rewrite.host.as_deref().map(str::parse).transpose()?,
            prefix: prefix.filter(|prefix| !prefix.is_empty()).map(str::parse).transpose()?,
            request_headers: HeaderEdits::new(&policies.request_headers)?,
            response_headers: HeaderEdits::new(&policies.response_headers)?,
            action: ChainAction::new(spec)?,
        }))
    }

    /// Returns why `auth` cannot work. A missing secret does not count, because a new route can
    /// arrive before its secrets.
    pub(crate) fn auth_error(&self) -> Option<&String> {
        self.auth.as_ref()?.as_ref().err().filter(|_| !self.lacks_secret)
    }

    /// Counts a request against `concurrency`, if the route has that limit.
    pub(crate) fn acquire_permit(&self) -> Result<Option<ConcurrencyPermit>, Rejection> {
        let Some(max) = self.spec.policies.concurrency else { return Ok(None) };
        let permit = ConcurrencyPermit(self.in_flight.clone());
        if self.in_flight.fetch_add(1, Ordering::Relaxed) >= max {
            let reason = "the route has reached its limit of concurrent requests";
            return Err(RejectionKind::Concurrency.because(reason));
        }
        Ok(Some(permit))
    }
}

impl ChainAction {
    fn new(spec: &Route) -> Result<Self, Box<dyn Error>> {
        Ok(match &spec.action {
            RouteAction::Aggregate(parts) => {
                Self::Aggregate(AggregatePlan::new(&spec.path, parts)?)
            }
            RouteAction::Forward | RouteAction::Tcp { .. } => Self::Forward,
            RouteAction::Redirect(redirect) => Self::Redirect(redirect.clone()),
            RouteAction::Respond(direct) => {
                let head = Response::builder()
                    .status(direct.status)
                    .header(CONTENT_TYPE, &direct.content_type);
                Self::Respond(head.body(direct.body.clone().into())?)
            }
        })
    }
}

/// Counts against a route's `concurrency` until it is dropped.
pub(crate) struct ConcurrencyPermit(Arc<AtomicU32>);

impl Drop for ConcurrencyPermit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
