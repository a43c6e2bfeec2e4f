//! Canonicalizes a parsed request, so that the router and the endpoint interpret it alike.
//!
//! HTTP/1.1 requests have passed the inspector, and HTTP/2 requests hyper's checks. This module
//! applies the rules of `core/routing` that are common to both: path, host and header filtering.

use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{Method, Uri, Version, response};
use synod_routing::{
    BadRequestError, HeadLimits, HeaderRule, NominationRule, RequestHost, ResponseFraming,
    ResponseFramingError, as_forwarded, header_rule, is_canonical_name, nomination_rule,
};

use crate::error_headers::CAUSE_HEADER;

pub(crate) const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub(crate) const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
pub(crate) const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");

/// Properties of a validated request.
pub(crate) struct SanitizedRequest {
    /// The host as the client sent it. The `Host` header is left unchanged.
    pub(crate) host: HeaderValue,
    /// Whether the request had forwarding headers, trusted or not.
    pub(crate) is_forwarded: bool,
}

/// Validates the host and path, resolves dot segments, removes hop-by-hop headers, and merges
/// repeated cookie headers. Keeps forwarding headers only from a trusted proxy.
pub(crate) fn sanitize(
    parts: &mut Parts,
    limits: HeadLimits,
    is_trusted: bool,
) -> Result<SanitizedRequest, BadRequestError> {
    if parts.method == Method::CONNECT {
        return Err(BadRequestError::ConnectMethod);
    }
    if parts.headers.len() > limits.headers_max {
        return Err(BadRequestError::TooManyHeaders);
    }
    let host = host(parts)?;
    rewrite_target(parts)?;
    if parts.headers.len() > parts.headers.keys_len() {
        join_repeated(&mut parts.headers)?;
    }
    let is_forwarded = strip_request(&mut parts.headers, is_trusted)?;
    Ok(SanitizedRequest { host, is_forwarded })
}

pub(crate) fn parse_host(host: &HeaderValue) -> Result<RequestHost<'_>, BadRequestError> {
    RequestHost::parse(host.to_str().map_err(|_| BadRequestError::HostInvalid)?)
}

/// Adds the `X-Forwarded-*` headers that a sanitized request lacks.
pub(crate) fn add_forwarding_headers(
    headers: &mut HeaderMap,
    peer: &HeaderValue,
    scheme: &'static str,
    host: &HeaderValue,
) {
    // Any remaining forwarding headers come from a trusted proxy. Added `X-Forwarded-*` headers
    // would contradict its `Forwarded`.
    if !headers.contains_key(header::FORWARDED) {
        headers.entry(X_FORWARDED_FOR).or_insert_with(|| peer.clone());
        headers.entry(X_FORWARDED_PROTO).or_insert(HeaderValue::from_static(scheme));
        headers.entry(X_FORWARDED_HOST).or_insert_with(|| host.clone());
    }
}

/// Merges `Cookie` headers, which HTTP/2 clients split and HTTP/1.1 servers then misread (RFC 9113
/// §8.2.3). Also rejects a repeated `Content-Length`, which h2 accepts.
fn join_repeated(headers: &mut HeaderMap) -> Result<(), BadRequestError> {
    if headers.get_all(header::CONTENT_LENGTH).iter().nth(1).is_some() {
        return Err(BadRequestError::ContentLengthInvalid);
    }
    let cookies: Vec<_> =
        headers.get_all(header::COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if cookies.len() > 1 {
        let joined = cookies.join(&b"; "[..]);
        let joined =
            HeaderValue::from_bytes(&joined).map_err(|_| BadRequestError::HeaderInvalid)?;
        headers.insert(header::COOKIE, joined);
    }
    Ok(())
}

/// Returns the request's host, which must be unambiguous.
fn host(parts: &Parts) -> Result<HeaderValue, BadRequestError> {
    let mut values = parts.headers.get_all(header::HOST).iter();
    let host_header = values.next();
    if values.next().is_some() {
        return Err(BadRequestError::HostRepeated);
    }
    // For HTTP/1, the inspector has already compared an absolute target's host with the header.
    let authority = parts.uri.authority().filter(|_| parts.version == Version::HTTP_2);
    let Some(authority) = authority else {
        return host_header.cloned().ok_or(BadRequestError::HostMissing);
    };
    let host = RequestHost::parse(authority.as_str())?;
    if let Some(host_header) = host_header {
        let host_header = host_header.to_str().map_err(|_| BadRequestError::HostInvalid)?;
        if !RequestHost::parse(host_header)?.is_same_origin(&host, 80) {
            return Err(BadRequestError::HostMismatch);
        }
    }
    HeaderValue::from_str(authority.as_str()).map_err(|_| BadRequestError::HostInvalid)
}

/// Rewrites the target to origin form, without dot segments.
fn rewrite_target(parts: &mut Parts) -> Result<(), BadRequestError> {
    let path = parts.uri.path();
    if path == "*" && parts.method == Method::OPTIONS {
        return Ok(());
    }
    let normalized = as_forwarded(path)?;
    if matches!(normalized, std::borrow::Cow::Borrowed(_)) && parts.uri.authority().is_none() {
        return Ok(());
    }
    let target = match parts.uri.query() {
        Some(query) => format!("{normalized}?{query}"),
        None => normalized.into_owned(),
    };
    let target = PathAndQuery::try_from(target).map_err(|_| BadRequestError::TargetInvalid)?;
    parts.uri = Uri::from(target);
    Ok(())
}

/// Removes the request headers that are not forwarded. Returns whether there was a forwarding
/// header.
fn strip_request(headers: &mut HeaderMap, is_trusted: bool) -> Result<bool, BadRequestError> {
    strip_nominated(headers)?;
    let keeps_trailers = accepts_trailers(headers);
    let mut is_forwarded = false;
    strip(headers, |name, rule| match rule {
        HeaderRule::Keep => false,
        HeaderRule::Forwarding => {
            is_forwarded = true;
            !is_trusted || !is_canonical_name(name)
        }
        _ => true,
    });
    if keeps_trailers {
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
    }
    Ok(is_forwarded)
}

/// Removes the response headers that are not forwarded. A forbidden nomination is ignored, since
/// the framing has already been parsed.
///
/// # Errors
/// Fails if the client could not decode the body.
pub(crate) fn strip_response(parts: &mut response::Parts) -> Result<(), ResponseFramingError> {
    let headers = &mut parts.headers;
    let codings = headers.get_all(header::TRANSFER_ENCODING);
    let codings = codings.iter().map(HeaderValue::as_bytes);
    let lengths = headers.get_all(header::CONTENT_LENGTH).iter().count();
    match ResponseFraming::from_headers(parts.status.as_u16(), codings, lengths)? {
        ResponseFraming::Drop => drop(headers.remove(header::CONTENT_LENGTH)),
        ResponseFraming::Keep => {}
        ResponseFraming::Deduplicate => {
            if let Some(length) = headers.remove(header::CONTENT_LENGTH) {
                headers.insert(header::CONTENT_LENGTH, length);
            }
        }
    }
    strip_hop_by_hop(headers);
    Ok(())
}

/// Removes a response's hop-by-hop headers, and any `x-synod-cause` that the service relays from a
/// request of its own.
pub(crate) fn strip_hop_by_hop(headers: &mut HeaderMap) {
    while strip_nominated(headers).is_err() {
        headers.remove(header::CONNECTION);
    }
    strip(headers, |name, rule| {
        matches!(rule, HeaderRule::Connection | HeaderRule::HopByHop | HeaderRule::Te)
            || name == CAUSE_HEADER
    });
}

/// Removes the headers that `Connection` nominates.
fn strip_nominated(headers: &mut HeaderMap) -> Result<(), BadRequestError> {
    if !headers.contains_key(header::CONNECTION) {
        return Ok(());
    }
    let mut nominated = Vec::new();
    for value in headers.get_all(header::CONNECTION) {
        let value = value.to_str().map_err(|_| BadRequestError::HeaderInvalid)?;
        for token in value.split(',') {
            if nomination_rule(token)? == NominationRule::Strip {
                nominated.push(token.trim_matches([' ', '\t']).to_ascii_lowercase());
            }
        }
    }
    for name in nominated {
        // `TE` is normally nominated, and has its own rule.
        if name != "te" {
            headers.remove(name.as_str());
        }
    }
    Ok(())
}

fn strip(headers: &mut HeaderMap, mut should_remove: impl FnMut(&str, HeaderRule) -> bool) {
    // Searching again after each removal is cheap: most requests have nothing to remove, or only a
    // `Connection` header.
    let mut is_removed =
        |name: &&HeaderName| should_remove(name.as_str(), header_rule(name.as_str()));
    while let Some(name) = headers.keys().find(&mut is_removed) {
        let name = name.clone();
        headers.remove(&name);
    }
}

fn accepts_trailers(headers: &HeaderMap) -> bool {
    headers.get_all(header::TE).iter().any(|value| {
        let mut codings = value.as_bytes().split(|&byte| byte == b',');
        codings.any(|coding| coding.trim_ascii().eq_ignore_ascii_case(b"trailers"))
    })
}
