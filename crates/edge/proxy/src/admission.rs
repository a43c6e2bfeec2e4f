//! Passes a request through its route's policies, rewrites and action.

mod service_caller;

use std::fmt::Display;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::Response;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::request::Parts;
use synod_auth::{AuthRequest, AuthResult, Authenticator, Refusal};
use synod_mesh::CALLER_HEADER;
use synod_policy::client_network;
use synod_routing::{BadRequestError, ErrorCause, HttpRoute, RejectionKind};
use synod_spec::{Redirect, StickyKey};

use self::service_caller::ProxyServiceCaller;
use crate::aggregate::aggregate;
use crate::downstream::Downstream;
use crate::policy_chain::{ChainAction, PolicyChain, RateClient, header_text, preflight_method};
use crate::request_body::{UploadProgress, body_too_large};
use crate::response_body::ResponseContent;
use crate::response_policies::ResponsePolicies;
use crate::sanitize::{X_FORWARDED_PROTO, parse_host, strip_hop_by_hop};
use crate::spans::RequestInfo;

const X_FORWARDED_PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");

/// A sanitized request on its way through a chain.
pub(crate) struct Admission<'a> {
    pub(crate) downstream: &'a Downstream,
    pub(crate) route: &'a HttpRoute,
    pub(crate) chain: &'a PolicyChain,
    pub(crate) parts: &'a mut Parts,
    pub(crate) host: &'a mut HeaderValue,
    pub(crate) upload: &'a UploadProgress,
    pub(crate) response: &'a mut ResponsePolicies,
}

pub(crate) enum AdmissionOutcome {
    Forward { sticky_key: Option<Box<[u8]>> },
    Respond(Box<Response<ResponseContent>>),
}

impl Admission<'_> {
    pub(crate) async fn run(mut self, info: &RequestInfo) -> Result<AdmissionOutcome, ErrorCause> {
        let (chain, proxy) = (self.chain, &self.downstream.proxy);
        let address = self.client_address();
        if !chain.addresses.permits(address) {
            let reason = format!("the route does not accept requests from {address}");
            return Err(RejectionKind::Address.because(reason).into());
        }
        if let Some(cors) = &chain.cors
            && let Some(method) = preflight_method(self.parts)
        {
            return Ok(respond(cors.preflight(method, &self.parts.headers)?));
        }
        self.check_limits(address)?;
        let mut identity = None;
        if let Some(auth) = &chain.auth {
            let auth = auth.as_ref().map_err(|reason| unavailable(self.route, reason))?;
            match self.authenticate(auth, address).await {
                Ok(verified) => {
                    self.response.cookies.extend(verified.cookies().cloned());
                    auth.apply(identity.insert(verified), &mut self.parts.headers);
                }
                Err(refusal) => return self.refuse(refusal),
            }
        }
        // The manifest lets an attached route use the consumer only in the mesh, where the data
        // plane has already replaced this header with the verified identity.
        let is_attached = self.route.spec.attached_to.is_some();
        let caller = is_attached.then(|| self.parts.headers.get(CALLER_HEADER).cloned()).flatten();
        let consumer = identity.as_ref().and_then(|it| it.consumer()).or(caller.as_ref());
        let client = RateClient { address, consumer, headers: &self.parts.headers };
        chain.rates.acquire(
            |key| self.route.needs_identity(key),
            &client,
            &mut self.response.rate,
        )?;
        match &chain.action {
            ChainAction::Aggregate(plan) => {
                chain.request_headers.apply(&mut self.parts.headers);
                self.parts.headers.insert(header::HOST, self.host.clone());
                let response = aggregate(proxy, self.route, plan, self.parts, info);
                Ok(AdmissionOutcome::Respond(Box::new(Box::pin(response).await?)))
            }
            ChainAction::Forward => {
                let sticky_key = self.sticky_key(address, consumer);
                self.rewrite()?;
                Ok(AdmissionOutcome::Forward { sticky_key })
            }
            ChainAction::Redirect(redirect) => self.redirect(redirect).map(respond),
            ChainAction::Respond(response) => Ok(respond(response.clone())),
        }
    }

    fn client_address(&self) -> IpAddr {
        let Downstream { proxy, peer, is_trusted, .. } = self.downstream;
        match is_trusted {
            true => proxy.options.trusted_proxies.client_address(*peer, &self.parts.headers),
            false => peer.to_canonical(),
        }
    }

    /// Returns whether the client used HTTPS, either to the gateway or to a trusted proxy.
    fn is_https(&self) -> bool {
        self.downstream.tls.is_some()
            || self.downstream.is_trusted
                && header_text(&self.parts.headers, X_FORWARDED_PROTO) == "https"
    }

    /// Checks the limits that need no identity.
    fn check_limits(&mut self, address: IpAddr) -> Result<(), ErrorCause> {
        let (route, headers) = (self.route, &self.parts.headers);
        let client = RateClient { address, consumer: None, headers };
        self.chain.rates.acquire(
            |key| !route.needs_identity(key),
            &client,
            &mut self.response.rate,
        )?;
        if let Some(max) = route.spec.policies.max_body {
            if header_text(headers, header::CONTENT_LENGTH).parse().unwrap_or(0) > max {
                return Err(body_too_large(max));
            }
            self.upload.limit_length(max);
        }
        self.response.permit = self.chain.acquire_permit()?;
        Ok(())
    }

    async fn authenticate(&self, auth: &Authenticator, client: IpAddr) -> AuthResult {
        let request = AuthRequest {
            parts: self.parts,
            host: self.host,
            client,
            is_https: self.is_https(),
            client_certs: self.downstream.tls.as_ref().map_or(&[], |tls| &tls.client_certs),
        };
        if let Some(result) = auth.try_authenticate(&request) {
            return result;
        }
        let caller = ProxyServiceCaller {
            proxy: Arc::downgrade(&self.downstream.proxy),
            route: self.route.name.clone(),
        };
        auth.authenticate(&request, Arc::new(caller)).await
    }

    fn refuse(&mut self, refusal: Refusal) -> Result<AdmissionOutcome, ErrorCause> {
        let (kind, reason, challenges) = match refusal {
            Refusal::Forbidden { reason, challenges } => {
                (RejectionKind::Forbidden, reason, challenges)
            }
            Refusal::Relayed(mut response) => {
                self.chain.counters.record_rejection(RejectionKind::Forbidden);
                strip_hop_by_hop(response.headers_mut());
                response.headers_mut().remove(header::CONTENT_LENGTH);
                *response.version_mut() = http::Version::HTTP_11;
                return Ok(respond(*response));
            }
            Refusal::Unauthenticated { reason, challenges } => {
                (RejectionKind::Unauthenticated, reason, challenges)
            }
            Refusal::Unavailable { reason } => return Err(unavailable(self.route, reason)),
        };
        self.response.challenges = challenges;
        Err(kind.because(reason).into())
    }

    fn sticky_key(&mut self, address: IpAddr, consumer: Option<&HeaderValue>) -> Option<Box<[u8]>> {
        let headers = &self.parts.headers;
        Some(match self.route.spec.sticky.as_ref()? {
            StickyKey::Address => client_network(address).to_string().into_bytes().into(),
            StickyKey::Consumer => consumer?.as_bytes().into(),
            StickyKey::Cookie(name) => match cookie(headers, name) {
                Some(value) => value.into(),
                None => self.set_sticky_cookie(name).into_bytes().into(),
            },
            StickyKey::Header(name) => headers.get(name)?.as_bytes().into(),
        })
    }

    /// Returns the new cookie's value. It is unpredictable, in case a service adopts it as an ID.
    fn set_sticky_cookie(&mut self, name: &str) -> String {
        let hasher = RandomState::new();
        let value = format!("{:016x}{:016x}", hasher.hash_one(0), hasher.hash_one(1));
        let secure = if self.is_https() { "; Secure" } else { "" };
        let cookie = format!("{name}={value}; Path=/; HttpOnly; SameSite=Lax{secure}");
        self.response.cookies.extend(HeaderValue::try_from(cookie).ok());
        value
    }

    fn rewrite(&mut self) -> Result<(), BadRequestError> {
        let Parts { uri, headers, .. } = &mut *self.parts;
        if let Some(mut target) = self.route.rewrite_path(uri.path()) {
            target.extend(uri.query().into_iter().flat_map(|query| ["?", query]));
            *uri = target.try_into().map_err(|_| BadRequestError::TargetInvalid)?;
        }
        if let Some(prefix) = &self.chain.prefix {
            headers.insert(X_FORWARDED_PREFIX, prefix.clone());
        }
        if let Some(host) = &self.chain.host {
            self.host.clone_from(host);
            headers.insert(header::HOST, host.clone());
        }
        self.chain.request_headers.apply(headers);
        Ok(())
    }

    fn redirect(&self, redirect: &Redirect) -> Result<Response<Bytes>, ErrorCause> {
        let scheme = if self.is_https() { "https" } else { "http" };
        let (host, uri) = (parse_host(self.host)?, &self.parts.uri);
        let location = self.route.location(redirect, scheme, &host, uri.path(), uri.query());
        let head = Response::builder().status(redirect.status).header(header::LOCATION, location);
        head.body(Bytes::new()).map_err(|error| unavailable(self.route, error))
    }
}

/// Returns the error for a policy that cannot be compiled or evaluated.
pub(crate) fn unavailable(route: &HttpRoute, reason: impl Display) -> ErrorCause {
    let message = format!("route {} is unavailable: {reason}", route.full_name());
    RejectionKind::Unavailable.because(message).into()
}

fn respond(response: Response<Bytes>) -> AdmissionOutcome {
    let content = |body: Bytes| ResponseContent::Local((!body.is_empty()).then_some(body));
    AdmissionOutcome::Respond(Box::new(response.map(content)))
}

fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a [u8]> {
    let mut pairs = headers.get(header::COOKIE)?.as_bytes().split(|&byte| byte == b';');
    pairs.find_map(|pair| pair.trim_ascii().strip_prefix(name.as_bytes())?.strip_prefix(b"="))
}
