//! Answers preflight requests, and adds the CORS headers to responses.

use bytes::Bytes;
use http::header::{self, HeaderMap, HeaderValue};
use http::request::Parts;
use http::{Method, Response, StatusCode};
use synod_policy::{allows_origin, check_preflight};
use synod_routing::{Rejection, RejectionKind};
use synod_spec::Cors;

use super::headers::{add_vary, header_text};

pub(crate) struct CorsPolicy {
    spec: Cors,
    expose: HeaderValue,
    allows_any_origin: bool,
}

/// Returns the method that a preflight request asks about, or `None` for any other request.
pub(crate) fn preflight_method(parts: &Parts) -> Option<&str> {
    if parts.method != Method::OPTIONS || !parts.headers.contains_key(header::ORIGIN) {
        return None;
    }
    parts.headers.get(header::ACCESS_CONTROL_REQUEST_METHOD)?.to_str().ok()
}

impl CorsPolicy {
    pub(super) fn new(spec: &Cors) -> http::Result<Self> {
        let allows_any_origin = spec.origins.iter().any(|origin| origin == "*");
        Ok(Self { spec: spec.clone(), expose: spec.expose.join(", ").parse()?, allows_any_origin })
    }

    /// Returns the `Access-Control-Allow-Origin` for a request.
    pub(crate) fn allowed_origin(&self, request: &HeaderMap) -> Option<HeaderValue> {
        if self.allows_any_origin {
            return Some(HeaderValue::from_static("*"));
        }
        let origin = request.get(header::ORIGIN)?;
        allows_origin(&self.spec, origin.to_str().ok()?).then(|| origin.clone())
    }

    /// Answers a preflight request. [`Self::apply`] adds the headers that all responses have.
    pub(crate) fn preflight(
        &self,
        method: &str,
        request: &HeaderMap,
    ) -> Result<Response<Bytes>, Rejection> {
        let names = header_text(request, header::ACCESS_CONTROL_REQUEST_HEADERS);
        check_preflight(&self.spec, header_text(request, header::ORIGIN), method, names)
            .map_err(|reason| RejectionKind::Cors.because(reason))?;
        let mut response = Response::builder()
            .status(StatusCode::NO_CONTENT)
            .header(header::ACCESS_CONTROL_ALLOW_METHODS, method)
            .header(header::ACCESS_CONTROL_MAX_AGE, self.spec.max_age.as_secs())
            .header(header::VARY, "access-control-request-method, access-control-request-headers");
        if !names.is_empty() {
            response = response.header(header::ACCESS_CONTROL_ALLOW_HEADERS, names);
        }
        response.body(Bytes::new()).map_err(|error| RejectionKind::Cors.because(error.to_string()))
    }

    /// Replaces the service's own CORS headers.
    pub(crate) fn apply(&self, allowed_origin: Option<HeaderValue>, response: &mut HeaderMap) {
        response.remove(header::ACCESS_CONTROL_ALLOW_ORIGIN);
        response.remove(header::ACCESS_CONTROL_ALLOW_CREDENTIALS);
        response.remove(header::ACCESS_CONTROL_EXPOSE_HEADERS);
        if !self.allows_any_origin {
            add_vary(response, "origin");
        }
        let Some(origin) = allowed_origin else { return };
        response.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        if self.spec.credentials {
            response
                .insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
        }
        if !self.expose.is_empty() {
            response.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, self.expose.clone());
        }
    }
}
