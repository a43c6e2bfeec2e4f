//! Combines the authentication methods of one route.

use std::sync::Arc;
use std::time::UNIX_EPOCH;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::{AUTHORIZATION, COOKIE, HeaderMap, HeaderName, HeaderValue, SET_COOKIE};
use synod_spec::Auth;
use synod_task::BoxFuture;

use crate::client_certificate::CertificateVerifier;
use crate::config::header_name;
use crate::forward::ForwardAuthClient;
use crate::identity::is_same_header;
use crate::jwt::JwtVerifier;
use crate::secret_table::SecretTable;
use crate::{
    AuthCache, AuthConfigError, AuthRequest, AuthResult, CONSUMER_HEADER, Identity, Refusal,
    SecretLookup, ServiceCaller,
};

/// Checks the client certificate, then one of token, password and API key, and then forward-auth.
pub struct Authenticator {
    certificates: Option<CertificateVerifier>,
    jwt: Option<JwtVerifier>,
    passwords: Option<SecretTable>,
    keys: Option<(HeaderName, SecretTable)>,
    forward: Option<ForwardAuthClient>,
    challenges: Vec<HeaderValue>,
    /// The headers that never pass from the client to the service.
    removed_headers: Vec<HeaderName>,
}

/// The credential in a request's headers.
enum Credential<'a> {
    NotRequired,
    Token(&'a JwtVerifier, &'a [u8]),
    Verified(Arc<Identity>),
}

impl Authenticator {
    /// Compiles the settings of a route of `app`, without any I/O.
    ///
    /// # Errors
    /// Fails if a setting is invalid, or a secret is missing or unusable.
    pub fn new(
        auth: &Auth,
        app: &str,
        secrets: SecretLookup<'_>,
        cache: &AuthCache,
    ) -> Result<Self, AuthConfigError> {
        let certificates =
            auth.client_ca.as_ref().map(|ca| CertificateVerifier::new(ca, secrets, cache));
        let jwt = auth.jwt.as_ref().map(|jwt| JwtVerifier::new(jwt, app, secrets, cache));
        let passwords = (!auth.basic.is_empty()).then(|| {
            SecretTable::new(&auth.basic, secrets, |user, password| {
                [user.as_bytes(), b":", password].concat()
            })
        });
        let keys = auth.keys.as_ref().map(|keys| {
            let table = SecretTable::new(&keys.consumers, secrets, |_, key| key.to_vec())?;
            Ok((header_name(&keys.header)?, table))
        });
        let forward = auth.forward.as_ref().map(|forward| ForwardAuthClient::new(forward, app));
        let mut authenticator = Self {
            certificates: certificates.transpose()?,
            jwt: jwt.transpose()?,
            passwords: passwords.transpose()?,
            keys: keys.transpose()?,
            forward: forward.transpose()?,
            challenges: challenges(auth, app),
            removed_headers: Vec::new(),
        };
        authenticator.removed_headers = authenticator.headers_to_remove();
        Ok(authenticator)
    }

    /// Decides without waiting, or returns `None` if [`Self::authenticate`] is needed.
    #[must_use]
    pub fn try_authenticate(&self, request: &AuthRequest<'_>) -> Option<AuthResult> {
        if self.forward.is_some() { None } else { self.check_cached(request).transpose() }
    }

    /// Decides on any request, calling the JWKS and forward-auth endpoints as needed.
    pub fn authenticate<'a>(
        &'a self,
        request: &'a AuthRequest<'a>,
        caller: Arc<dyn ServiceCaller>,
    ) -> BoxFuture<'a, AuthResult> {
        Box::pin(async move {
            let now = unix_time();
            let certificate = self.check_certificate(request, now)?;
            let credential = match self.credential(&request.parts.headers)? {
                Credential::NotRequired => None,
                Credential::Token(jwt, token) => Some(jwt.verify(token, now, &caller).await?),
                Credential::Verified(identity) => Some(identity),
            };
            let identity = merge(credential, certificate);
            let Some(forward) = &self.forward else { return Ok(identity) };
            let headers = self.forward_auth_headers(&identity, &request.parts.headers);
            Ok(identity.merge(&*forward.check(request, headers, &*caller).await?))
        })
    }

    /// Removes API keys, passwords and the client's own identity headers, and adds `identity`.
    pub fn apply(&self, identity: &Identity, headers: &mut HeaderMap) {
        let is_removed = |name: &&HeaderName| {
            self.removed_headers.iter().any(|removed| is_same_header(name, removed))
        };
        while let Some(name) = headers.keys().find(is_removed).cloned() {
            headers.remove(name);
        }
        if !identity.keeps_authorization && self.reads_authorization() {
            headers.remove(AUTHORIZATION);
        }
        for (name, value) in identity.headers.iter().filter(|(name, _)| name != SET_COOKIE) {
            headers.append(name, value.clone());
        }
        if let Some(consumer) = &identity.consumer {
            headers.insert(CONSUMER_HEADER, consumer.clone());
        }
    }

    fn check_cached(&self, request: &AuthRequest<'_>) -> Result<Option<Arc<Identity>>, Refusal> {
        let now = unix_time();
        let certificate = self.check_certificate(request, now)?;
        let identity = match self.credential(&request.parts.headers)? {
            Credential::NotRequired => return Ok(Some(merge(None, certificate))),
            Credential::Token(jwt, token) => jwt.cached(token, now),
            Credential::Verified(identity) => Some(identity),
        };
        Ok(identity.map(|identity| merge(Some(identity), certificate)))
    }

    fn check_certificate(
        &self,
        request: &AuthRequest<'_>,
        now: u64,
    ) -> Result<Option<Arc<Identity>>, Refusal> {
        self.certificates.as_ref().map(|ca| ca.verify(request.client_certs, now)).transpose()
    }

    fn credential<'a>(&'a self, headers: &'a HeaderMap) -> Result<Credential<'a>, Refusal> {
        let mut reason = "the request has no credentials";
        if let Some((header, keys)) = &self.keys
            && let Some(value) = self.single_value(headers, header)?
        {
            match keys.find(strip_scheme(value, "bearer ").unwrap_or(value)) {
                Some(identity) => return Ok(Credential::Verified(identity)),
                None => reason = "the API key is invalid",
            }
        }
        if !self.reads_authorization() {
            return if self.keys.is_some() {
                Err(self.refuse(reason))
            } else {
                Ok(Credential::NotRequired)
            };
        }
        let value = self.single_value(headers, &AUTHORIZATION)?.unwrap_or_default();
        if let (Some(jwt), Some(token)) = (&self.jwt, strip_scheme(value, "bearer ")) {
            return Ok(Credential::Token(jwt, token));
        }
        if let (Some(passwords), Some(pair)) = (&self.passwords, strip_scheme(value, "basic ")) {
            match STANDARD.decode(pair).ok().and_then(|pair| passwords.find(&pair)) {
                Some(identity) => return Ok(Credential::Verified(identity)),
                None => reason = "the user name or password is wrong",
            }
        }
        Err(self.refuse(reason))
    }

    /// Refuses a repeated header, because the service might read the value that was not checked.
    fn single_value<'a>(
        &self,
        headers: &'a HeaderMap,
        name: &HeaderName,
    ) -> Result<Option<&'a [u8]>, Refusal> {
        let mut values = headers.get_all(name).iter();
        match (values.next(), values.next()) {
            (value, None) => Ok(value.map(HeaderValue::as_bytes)),
            _ => Err(self.refuse("the header with the credentials is repeated")),
        }
    }

    fn refuse(&self, reason: &'static str) -> Refusal {
        Refusal::Unauthenticated { reason, challenges: self.challenges.clone() }
    }

    fn reads_authorization(&self) -> bool {
        self.jwt.is_some() || self.passwords.is_some()
    }

    fn headers_to_remove(&self) -> Vec<HeaderName> {
        let claims = self.jwt.iter().flat_map(|jwt| &jwt.headers).map(|(name, _)| name);
        let copied = self.forward.iter().flat_map(|forward| &forward.copied_headers);
        let key = self.keys.iter().map(|(name, _)| name);
        let key = key.filter(|name| *name != AUTHORIZATION || !self.reads_authorization());
        claims.chain(copied).chain(key).cloned().chain([CONSUMER_HEADER]).collect()
    }

    /// Returns the headers that the target would get so far. The forward-auth service also needs the
    /// credentials that its response replaces.
    fn forward_auth_headers(&self, identity: &Identity, original: &HeaderMap) -> HeaderMap {
        let mut headers = original.clone();
        self.apply(identity, &mut headers);
        let copied = self.forward.iter().flat_map(|forward| &forward.copied_headers);
        for name in copied.filter(|name| [AUTHORIZATION, COOKIE].contains(name)) {
            headers.extend(original.get(name).map(|value| (name.clone(), value.clone())));
        }
        headers
    }
}

fn merge(credential: Option<Arc<Identity>>, certificate: Option<Arc<Identity>>) -> Arc<Identity> {
    match (credential, certificate) {
        (Some(credential), Some(certificate)) => credential.merge(&certificate),
        (credential, certificate) => credential.or(certificate).unwrap_or_default(),
    }
}

fn challenges(auth: &Auth, realm: &str) -> Vec<HeaderValue> {
    let challenges = [
        auth.jwt.as_ref().map(|_| format!("Bearer realm={realm:?}")),
        (!auth.basic.is_empty()).then(|| format!(r#"Basic realm={realm:?}, charset="UTF-8""#)),
        auth.keys.as_ref().map(|keys| format!("ApiKey realm={realm:?}, header={:?}", keys.header)),
    ];
    challenges.into_iter().filter_map(|challenge| challenge?.try_into().ok()).collect()
}

fn strip_scheme<'a>(value: &'a [u8], prefix: &str) -> Option<&'a [u8]> {
    let (scheme, rest) = value.split_at_checked(prefix.len())?;
    scheme.eq_ignore_ascii_case(prefix.as_bytes()).then(|| rest.trim_ascii())
}

fn unix_time() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}
