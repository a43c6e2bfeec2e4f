//! The input and the result of authentication.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderValue, Response, request};
use rustls::pki_types::CertificateDer;

use crate::Identity;

/// A sanitized request, before any rewrite.
#[derive(Clone, Copy)]
pub struct AuthRequest<'a> {
    pub parts: &'a request::Parts,
    /// The host as the client sent it.
    pub host: &'a HeaderValue,
    pub client: IpAddr,
    pub is_https: bool,
    /// The unverified chain, leaf first. The handshake proved that the client has the leaf's key.
    pub client_certs: &'a [CertificateDer<'static>],
}

pub type AuthResult = Result<Arc<Identity>, Refusal>;

/// The reason to refuse a request. Each challenge is a `WWW-Authenticate` header.
#[derive(Debug)]
pub enum Refusal {
    /// Status 403.
    Forbidden { reason: &'static str, challenges: Vec<HeaderValue> },
    /// The forward-auth service's response, still with its hop-by-hop headers.
    Relayed(Box<Response<Bytes>>),
    /// Status 401.
    Unauthenticated { reason: &'static str, challenges: Vec<HeaderValue> },
    /// Status 503. The reason may name internal addresses.
    Unavailable { reason: String },
}
