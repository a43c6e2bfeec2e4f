//! Authenticates bearer tokens (RFC 6750) that are JWTs.

use std::sync::Arc;

use http::HeaderName;
use synod_crypto::JwsKey;
use synod_spec::{JwtAuth, JwtKeys};
use tokio::time::Instant;

use crate::config::{header_name, parse_secret};
use crate::endpoint::Endpoint;
use crate::jwks::{JwksSource, JwksState};
use crate::key_set::KeySet;
use crate::token::UnverifiedToken;
use crate::verified::{CacheScope, VerifiedCache};
use crate::{
    AuthCache, AuthConfigError, AuthResult, Identity, Refusal, SecretLookup, ServiceCaller, claims,
};

const BAD_SIGNATURE: &str = "the token's signature is invalid";

pub(crate) struct JwtVerifier {
    rules: JwtAuth,
    /// Each header for the service, with the name of its claim.
    pub(crate) headers: Vec<(HeaderName, String)>,
    keys: KeySource,
    verified: Arc<VerifiedCache>,
    scope: CacheScope,
}

enum KeySource {
    Jwks(Arc<JwksSource>),
    Secret(KeySet),
}

impl JwtVerifier {
    pub(crate) fn new(
        rules: &JwtAuth,
        app: &str,
        secrets: SecretLookup<'_>,
        cache: &AuthCache,
    ) -> Result<Self, AuthConfigError> {
        let keys = match &rules.keys {
            JwtKeys::Jwks(jwks) => KeySource::Jwks(cache.jwks_source(Endpoint::new(jwks, app)?)),
            JwtKeys::Secret(name) => {
                KeySource::Secret(KeySet::from_keys(parse_secret(secrets, name, hmac_key)?))
            }
        };
        let headers =
            rules.headers.iter().map(|(name, claim)| Ok((header_name(name)?, claim.clone())));
        Ok(Self {
            rules: rules.clone(),
            headers: headers.collect::<Result<_, _>>()?,
            keys,
            verified: cache.verified.clone(),
            scope: CacheScope::unique(),
        })
    }

    /// Returns the identity of a token that the current keys have already verified.
    pub(crate) fn cached(&self, bearer: &[u8], now: u64) -> Option<Arc<Identity>> {
        let scope = match &self.keys {
            KeySource::Jwks(source) => self.scope.with_keys(source.fresh_version()?),
            KeySource::Secret(_) => self.scope,
        };
        self.verified.get(scope, bearer, now)
    }

    pub(crate) async fn verify(
        &self,
        bearer: &[u8],
        now: u64,
        caller: &Arc<dyn ServiceCaller>,
    ) -> AuthResult {
        let token = UnverifiedToken::parse(bearer).map_err(invalid_token)?;
        let scope = match &self.keys {
            KeySource::Jwks(source) => {
                let state = require_keys(source, source.current(caller).await)?;
                // Cached tokens get here while a fetch is running.
                let scope = self.scope.with_keys(state.version);
                if let Some(identity) = self.verified.get(scope, bearer, now) {
                    return Ok(identity);
                }
                self.scope.with_keys(verify_signature(&token, source, &state, caller).await?)
            }
            KeySource::Secret(keys) if keys.has_signed(&token) => self.scope,
            KeySource::Secret(_) => return Err(invalid_token(BAD_SIGNATURE)),
        };
        let expiry = claims::validate(&token.claims, &self.rules, now).map_err(invalid_token)?;
        claims::authorize(&token.claims, &self.rules).map_err(|reason| self.forbidden(reason))?;
        let identity = Arc::new(claims::identity(&token.claims, &self.headers));
        self.verified.insert(scope, bearer, identity.clone(), expiry);
        Ok(identity)
    }

    fn forbidden(&self, reason: &'static str) -> Refusal {
        let mut challenge = challenge("insufficient_scope", reason);
        if !self.rules.scopes.is_empty() {
            challenge += &format!(", scope={:?}", self.rules.scopes.join(" "));
        }
        Refusal::Forbidden { reason, challenges: Vec::from_iter(challenge.try_into().ok()) }
    }
}

/// Returns the version of the keys that signed `token`. Any failure fetches the keys again, since
/// some providers omit or reuse key ids.
async fn verify_signature(
    token: &UnverifiedToken<'_>,
    source: &Arc<JwksSource>,
    known: &JwksState,
    caller: &Arc<dyn ServiceCaller>,
) -> Result<u64, Refusal> {
    if known.keys.has_signed(token) {
        return Ok(known.version);
    }
    let state = require_keys(source, source.refresh(caller).await)?;
    if state.version != known.version && state.keys.has_signed(token) {
        Ok(state.version)
    } else if state.keys.has_key_for(token) {
        Err(invalid_token(BAD_SIGNATURE))
    } else if state.error.is_some() {
        // The token may be valid, so the client should not discard it.
        Err(unavailable(source, &state))
    } else {
        Err(invalid_token("the token's key is unknown or unsupported"))
    }
}

fn require_keys(source: &JwksSource, state: Arc<JwksState>) -> Result<Arc<JwksState>, Refusal> {
    if state.has_keys(Instant::now()) { Ok(state) } else { Err(unavailable(source, &state)) }
}

/// One token is enough to guess a short key offline (RFC 8725 §3.5).
fn hmac_key(secret: Vec<u8>) -> Result<JwsKey, &'static str> {
    (secret.len() >= 32)
        .then_some(JwsKey::Hmac(secret))
        .ok_or("needs at least 32 bytes to sign tokens")
}

fn unavailable(source: &JwksSource, state: &JwksState) -> Refusal {
    let error = state.error.as_deref().unwrap_or("the fetch was interrupted");
    Refusal::Unavailable { reason: format!("cannot fetch keys from {}: {error}", source.endpoint) }
}

fn invalid_token(reason: &'static str) -> Refusal {
    let challenges = Vec::from_iter(challenge("invalid_token", reason).try_into().ok());
    Refusal::Unauthenticated { reason, challenges }
}

fn challenge(code: &str, reason: &str) -> String {
    format!(r#"Bearer error="{code}", error_description="{reason}""#)
}
