//! Applies a route's policies to a response, whether it comes from a service or from the gateway.

use std::sync::Arc;

use http::header::{CONTENT_LENGTH, SET_COOKIE, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, Method, Response};
use synod_spec::Policies;

use crate::gzip::{GzipRequest, GzipStream};
use crate::policy_chain::{ConcurrencyPermit, PolicyChain, RateHeaders};
use crate::response_body::{BodyPolicies, ResponseContent};

/// Collects the effects on the response while the request passes the chain.
pub(crate) struct ResponsePolicies {
    pub(crate) chain: Arc<PolicyChain>,
    pub(crate) rate: RateHeaders,
    pub(crate) permit: Option<ConcurrencyPermit>,
    pub(crate) challenges: Vec<HeaderValue>,
    /// From forward-auth and `sticky`. The service's cookies of the same names take precedence.
    pub(crate) cookies: Vec<HeaderValue>,
    allowed_origin: Option<HeaderValue>,
    gzip: Option<GzipRequest>,
}

impl ResponsePolicies {
    pub(crate) fn new(chain: &Arc<PolicyChain>, policies: &Policies, request: &HeaderMap) -> Self {
        Self {
            chain: chain.clone(),
            rate: RateHeaders::default(),
            permit: None,
            challenges: Vec::new(),
            cookies: Vec::new(),
            allowed_origin: chain.cors.as_ref().and_then(|cors| cors.allowed_origin(request)),
            gzip: policies.compress.then(|| GzipRequest::new(request)),
        }
    }

    /// Changes the response's head, and returns the policies for its body.
    pub(crate) fn apply(
        mut self,
        method: &Method,
        response: &mut Response<ResponseContent>,
    ) -> BodyPolicies {
        let is_head = method == Method::HEAD;
        if let ResponseContent::Local(Some(body)) = response.body() {
            let length = body.len();
            response.headers_mut().insert(CONTENT_LENGTH, length.into());
            if is_head {
                *response.body_mut() = ResponseContent::Local(None);
            }
        }
        let status = response.status();
        let headers = response.headers_mut();
        self.chain.rates.apply(&self.rate, headers);
        for challenge in self.challenges {
            headers.append(WWW_AUTHENTICATE, challenge);
        }
        self.chain.response_headers.apply(headers);
        self.cookies.retain(|cookie| !sets_cookie(headers, cookie));
        for cookie in self.cookies {
            headers.append(SET_COOKIE, cookie);
        }
        if let Some(cors) = &self.chain.cors {
            cors.apply(self.allowed_origin, headers);
        }
        let is_compressed = self.gzip.is_some_and(|gzip| gzip.negotiate(status, headers));
        let gzip = (is_compressed && !is_head).then(|| Box::new(GzipStream::new()));
        BodyPolicies { gzip, _permit: self.permit }
    }
}

/// Returns whether the response already sets a cookie with the name of `cookie`.
fn sets_cookie(headers: &HeaderMap, cookie: &HeaderValue) -> bool {
    let name = cookie.as_bytes().split_inclusive(|&byte| byte == b'=').next().unwrap_or_default();
    headers.get_all(SET_COOKIE).iter().any(|value| value.as_bytes().starts_with(name))
}
