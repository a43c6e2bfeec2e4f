//! The parts of a request that select its route, and the errors of that selection.

use std::borrow::Cow;

use http::header::{ACCESS_CONTROL_REQUEST_METHOD, ORIGIN};
use http::{HeaderMap, HeaderValue};
use synod_spec::{Route, RouteConditions};
use thiserror::Error;

use crate::BadRequestError;
use crate::path::percent_decode;

/// A request before any rewrite.
#[derive(Clone, Copy, Debug)]
pub struct RouteRequest<'a> {
    pub method: &'a str,
    /// The result of [`RequestHost::name`](crate::RequestHost::name).
    pub host: &'a str,
    /// The result of [`as_forwarded`](crate::as_forwarded), or `*`.
    pub path: &'a str,
    pub query: Option<&'a str>,
    pub headers: &'a HeaderMap,
}

impl RouteRequest<'_> {
    /// Returns whether the method, headers and query match. A repeated header must have the value
    /// each time. Of a repeated parameter, the first counts, as the Gateway API recommends.
    pub(crate) fn meets(&self, route: &Route) -> bool {
        let RouteConditions { methods, headers, query, exact: _ } = &route.conditions;
        let is_method = |method: &String| {
            method == self.method || route.policies.cors.is_some() && self.is_preflight_for(method)
        };
        (methods.is_empty() || methods.iter().any(is_method))
            && headers.iter().all(|(name, expected)| {
                self.headers.contains_key(name)
                    && self.headers.get_all(name).iter().all(|value| value == expected)
            })
            && query.iter().all(|(name, expected)| {
                let first = self.parameters(&['&']).find(|(key, _)| *key == name.as_bytes());
                first.is_some_and(|(_, value)| value == expected.as_bytes())
            })
    }

    fn is_preflight_for(&self, method: &str) -> bool {
        self.method == "OPTIONS"
            && self.headers.contains_key(ORIGIN)
            && self.headers.get(ACCESS_CONTROL_REQUEST_METHOD).is_some_and(|value| value == method)
    }

    /// Returns whether some server would consider the conditions met.
    pub(crate) fn may_meet(&self, conditions: &RouteConditions) -> bool {
        let RouteConditions { methods, headers, query, exact: _ } = conditions;
        let is_method = |method: &str| self.method.eq_ignore_ascii_case(method);
        let is_like =
            |value: &[u8], text: &str| value.trim_ascii().eq_ignore_ascii_case(text.as_bytes());
        (methods.is_empty()
            || methods.iter().any(|name| is_method(name) || name == "GET" && is_method("HEAD")))
            && headers.iter().all(|(name, expected)| {
                let values = self.headers.get_all(name).iter().map(HeaderValue::as_bytes);
                values
                    .flat_map(|value| value.split(|&byte| byte == b',').chain([value]))
                    .any(|value| is_like(value, expected))
            })
            && query.iter().all(|(name, expected)| {
                self.possible_values(name).any(|value| is_like(&value, expected))
            })
    }

    /// Returns whether some server would read another value for a matched parameter.
    pub(crate) fn may_contradict(&self, conditions: &RouteConditions) -> bool {
        conditions.query.iter().any(|(name, expected)| {
            self.possible_values(name).any(|value| value != expected.as_bytes())
        })
    }

    fn possible_values(&self, name: &str) -> impl Iterator<Item = Cow<'_, [u8]>> {
        let all = self.parameters(&['&']).chain(self.parameters(&['&', ';']));
        all.filter(|(key, _)| key.eq_ignore_ascii_case(name.as_bytes())).map(|(_, value)| value)
    }

    fn parameters(
        &self,
        separators: &'static [char],
    ) -> impl Iterator<Item = (Cow<'_, [u8]>, Cow<'_, [u8]>)> {
        self.query.unwrap_or_default().split(separators).map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            (form_decode(name), form_decode(value))
        })
    }
}

fn form_decode(text: &str) -> Cow<'_, [u8]> {
    match text.contains(['%', '+']) {
        true => percent_decode(text.replace('+', " ").as_bytes()).into(),
        false => text.as_bytes().into(),
    }
}

/// No route may serve a request. Routes are named `<app>/<name>`.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RouteError {
    #[error(transparent)]
    BadRequest(#[from] BadRequestError),
    #[error("no route matches http://{host}{path}")]
    NoRoute { host: String, path: String },
    /// The request matches another route, but the service may read it as one for `route`.
    #[error("the request would bypass the policies of route {route}; send it through that route")]
    Protected { route: String },
    #[error("route {route} is unavailable: {reason}")]
    Unavailable { route: String, reason: String },
}

impl RouteError {
    /// Returns the HTTP status code of the error response.
    #[must_use]
    pub fn status(&self) -> u16 {
        match self {
            Self::BadRequest(error) => error.status(),
            Self::NoRoute { .. } => 404,
            Self::Protected { .. } => 403,
            Self::Unavailable { .. } => 503,
        }
    }
}
