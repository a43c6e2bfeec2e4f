//! Calls a JWKS or forward-auth endpoint.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use http::header::HOST;
use http::{HeaderMap, HeaderValue, Request, Response, Uri};
use synod_http_client::OriginClient;
use synod_spec::{AuthEndpoint, Listener};
use synod_task::BoxFuture;

use crate::AuthConfigError;

const BODY_LEN_MAX: usize = 1 << 20;

/// Sends requests to the instances of a service.
pub trait ServiceCaller: Send + Sync {
    /// Sends `request` unchanged, and reads a body of at most `body_len_max` bytes. Returns an error
    /// message if no instance responded. The caller applies a timeout.
    fn call(
        &self,
        app: &str,
        to: &Listener,
        request: Request<()>,
        body_len_max: usize,
    ) -> BoxFuture<'static, Result<Response<Bytes>, String>>;
}

pub(crate) struct Endpoint {
    uri: Uri,
    transport: Transport,
}

enum Transport {
    Service { app: String, to: Listener, host: HeaderValue },
    Url(OriginClient),
}

impl Endpoint {
    pub(crate) fn new(endpoint: &AuthEndpoint, app: &str) -> Result<Self, AuthConfigError> {
        let parse = |url: &str| url.parse().map_err(|_| AuthConfigError::setting("URL", url));
        let (uri, transport) = match endpoint {
            AuthEndpoint::Service(to) => {
                let host = format!("{}.{app}.localhost", to.service);
                let host = host.parse().map_err(|_| AuthConfigError::setting("host", &host))?;
                (parse(&to.path)?, Transport::Service { app: app.to_owned(), to: to.clone(), host })
            }
            AuthEndpoint::Url(url) => {
                (parse(url)?, Transport::Url(OriginClient::new(parse(url)?, None)))
            }
        };
        Ok(Self { uri, transport })
    }

    /// Returns the scheme and authority of a URL, or `None` for a service.
    pub(crate) fn origin(&self) -> Option<String> {
        Some(format!("{}://{}", self.uri.scheme()?, self.uri.authority()?))
    }

    pub(crate) async fn get(
        &self,
        headers: HeaderMap,
        timeout: Duration,
        caller: &dyn ServiceCaller,
    ) -> Result<Response<Bytes>, String> {
        let mut request = Request::new(());
        *request.uri_mut() = self.uri.clone();
        *request.headers_mut() = headers;
        let call = async {
            match &self.transport {
                Transport::Service { app, to, host } => {
                    request.headers_mut().insert(HOST, host.clone());
                    caller.call(app, to, request, BODY_LEN_MAX).await
                }
                Transport::Url(client) => {
                    let response = client.send(request.map(|()| Bytes::new()), BODY_LEN_MAX).await;
                    response.map_err(|error| error.to_string())
                }
            }
        };
        let response = tokio::time::timeout(timeout, call).await;
        response.unwrap_or_else(|_| Err(format!("no response within {timeout:?}")))
    }
}

/// Names the endpoint uniquely among all apps.
impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.transport {
            Transport::Service { app, to, .. } => {
                write!(f, "{app}/{}.{}:{}", to.service, to.port, to.path)
            }
            Transport::Url(_) => self.uri.fmt(f),
        }
    }
}
