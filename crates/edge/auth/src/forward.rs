//! Forward-auth: another service decides on each request, with the protocol that Traefik uses.

use std::sync::Arc;
use std::time::Duration;

use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use synod_spec::ForwardAuth;

use crate::config::header_name;
use crate::endpoint::Endpoint;
use crate::{AuthConfigError, AuthRequest, AuthResult, Identity, Refusal, ServiceCaller};

/// These describe the client's body or connection, and the call has neither.
const OMITTED_HEADERS: [&str; 7] =
    ["connection", "content-length", "expect", "te", "trailer", "transfer-encoding", "upgrade"];

pub(crate) struct ForwardAuthClient {
    endpoint: Endpoint,
    pub(crate) copied_headers: Vec<HeaderName>,
    timeout: Duration,
}

impl ForwardAuthClient {
    pub(crate) fn new(settings: &ForwardAuth, app: &str) -> Result<Self, AuthConfigError> {
        let copied = settings.headers.iter().map(|name| header_name(name));
        Ok(Self {
            endpoint: Endpoint::new(&settings.to, app)?,
            copied_headers: copied.collect::<Result<_, _>>()?,
            timeout: settings.timeout,
        })
    }

    /// Asks the service about `request`. `headers` are the request's headers that it may see.
    pub(crate) async fn check(
        &self,
        request: &AuthRequest<'_>,
        mut headers: HeaderMap,
        caller: &dyn ServiceCaller,
    ) -> AuthResult {
        let unavailable = |error: String| Refusal::Unavailable {
            reason: format!("cannot call the forward-auth service {}: {error}", self.endpoint),
        };
        describe(request, &mut headers).map_err(|error| unavailable(error.to_string()))?;
        let response = self.endpoint.get(headers, self.timeout, caller).await;
        let mut response = response.map_err(unavailable)?;
        match response.status().as_u16() {
            ..200 => Err(unavailable(format!("it responded with {}", response.status()))),
            200..300 => Ok(Arc::new(self.identity(response.headers()))),
            300.. => {
                let headers = response.headers_mut();
                headers.remove(header::CONTENT_LENGTH);
                if let Some(location) = self.absolute_location(headers) {
                    headers.insert(header::LOCATION, location);
                }
                Err(Refusal::Relayed(Box::new(response)))
            }
        }
    }

    fn identity(&self, response: &HeaderMap) -> Identity {
        let first = self.copied_headers.iter().find(|name| *name != header::SET_COOKIE);
        let consumer = first.and_then(|name| response.get(name));
        let copied = response.iter().filter(|(name, _)| self.copied_headers.contains(name));
        Identity {
            consumer: consumer.filter(|name| !name.is_empty()).cloned(),
            headers: copied.map(|(name, value)| (name.clone(), value.clone())).collect(),
            keeps_authorization: false,
        }
    }

    /// Resolves a redirect to a path against the endpoint's URL. A service has no URL that clients
    /// can reach, so its paths refer to the request's host.
    fn absolute_location(&self, response: &HeaderMap) -> Option<HeaderValue> {
        let location = response.get(header::LOCATION)?.to_str().ok()?;
        let path = location.strip_prefix('/').filter(|path| !path.starts_with('/'))?;
        format!("{}/{path}", self.endpoint.origin()?).try_into().ok()
    }
}

/// Sets the headers that describe the client's request, replacing any that it came with.
fn describe(request: &AuthRequest<'_>, headers: &mut HeaderMap) -> http::Result<()> {
    for name in OMITTED_HEADERS {
        headers.remove(name);
    }
    let target = request.parts.uri.path_and_query().map_or("/", |target| target.as_str());
    let scheme = if request.is_https { "https" } else { "http" };
    headers.insert("x-forwarded-for", request.client.to_string().try_into()?);
    headers.insert("x-forwarded-host", request.host.clone());
    headers.insert("x-forwarded-method", request.parts.method.as_str().try_into()?);
    headers.insert("x-forwarded-proto", HeaderValue::from_static(scheme));
    headers.insert("x-forwarded-uri", target.try_into()?);
    Ok(())
}
