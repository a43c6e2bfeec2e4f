//! Authenticates calls. etcd exchanges a name and password for a token, which is sent with each
//! call until etcd rejects it.

use std::fmt;
use std::future::poll_fn;
use std::mem::replace;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

use http_body_util::{BodyExt, Full};
use prost::Message;
use prost::bytes::Bytes;
use synod_etcd_proto::etcdserverpb::AuthenticateRequest;
use tokio::sync::OnceCell;
use tonic::Status;
use tonic::body::Body;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::http::{HeaderMap, HeaderValue, Request, Response};
use tonic::codegen::{BoxFuture, Service, StdError};
use tonic::transport::Channel;

use crate::idle_timeout;
use crate::rpc::{RawCodec, UnaryRequest};

/// etcd's errors for an invalid token. The call had no effect, so it is safe to retry.
const TOKEN_ERRORS: [&str; 3] = [
    "etcdserver: invalid auth token",
    "etcdserver: revision of auth store is old",
    "etcdserver: user name is empty",
];

#[derive(Clone)]
pub struct EtcdCredentials {
    pub name: String,
    pub password: String,
}

impl fmt::Debug for EtcdCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EtcdCredentials").field("name", &self.name).finish_non_exhaustive()
    }
}

/// A token that is fetched on first use. It is `None` if etcd has authentication disabled.
type LazyToken = Arc<OnceCell<Option<HeaderValue>>>;

/// Credentials and their current token. Clones share the token.
#[derive(Clone, Debug)]
pub(crate) struct EtcdLogin {
    credentials: Arc<EtcdCredentials>,
    token: Arc<Mutex<LazyToken>>,
}

impl EtcdLogin {
    pub(crate) fn new(credentials: EtcdCredentials) -> Self {
        Self { credentials: Arc::new(credentials), token: Arc::default() }
    }

    /// Returns a login that keeps the current token, even if this login renews it.
    pub(crate) fn pin_token(&self) -> Self {
        Self {
            credentials: Arc::clone(&self.credentials),
            token: Arc::new(Mutex::new(self.token())),
        }
    }

    pub(crate) fn token(&self) -> LazyToken {
        Arc::clone(&self.token.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Discards `rejected`, so that the next call fetches a new token.
    pub(crate) fn discard_token(&self, rejected: &LazyToken) {
        let mut token = self.token.lock().unwrap_or_else(PoisonError::into_inner);
        // If several calls were rejected together, only the first discards the token.
        if Arc::ptr_eq(&token, rejected) {
            *token = LazyToken::default();
        }
    }

    /// Sends a request, and returns the response with the token that was used.
    async fn call(
        &self,
        mut channel: Channel,
        mut request: Request<Body>,
    ) -> Result<(Response<Body>, LazyToken), StdError> {
        let token = self.token();
        let value = token.get_or_try_init(|| self.authenticate(channel.clone())).await?;
        if let Some(value) = value {
            request.headers_mut().insert("token", value.clone());
        }
        poll_fn(|context| channel.poll_ready(context)).await?;
        Ok((channel.call(request).await?, token))
    }

    async fn authenticate(&self, channel: Channel) -> Result<Option<HeaderValue>, Status> {
        let EtcdCredentials { name, password } = (*self.credentials).clone();
        let request = AuthenticateRequest { name, password };
        let anonymous = AuthChannel { channel, login: None };
        match anonymous.unary(request).await {
            Ok(response) => token_header(response.token).map(Some),
            Err(status) if status.message() == "etcdserver: authentication is not enabled" => {
                Ok(None)
            }
            Err(status) => Err(status),
        }
    }
}

fn token_header(token: String) -> Result<HeaderValue, Status> {
    let header = HeaderValue::try_from(token);
    let mut header = header
        .map_err(|_| Status::unknown("etcd returned a token that is not a valid header value"))?;
    // The token is as secret as the password, so keep it out of `Debug` output.
    header.set_sensitive(true);
    Ok(header)
}

/// A channel that adds idle timeouts and, if there is a login, its token.
#[derive(Clone, Debug)]
pub(crate) struct AuthChannel {
    pub(crate) channel: Channel,
    pub(crate) login: Option<EtcdLogin>,
}

impl AuthChannel {
    /// Calls a unary method and decodes its response.
    pub(crate) async fn unary<R: UnaryRequest>(self, request: R) -> Result<R::Response, Status> {
        let response = self.unary_raw(R::PATH, request.encode_to_vec()).await?;
        Message::decode(response.into_inner()).map_err(|error| Status::internal(error.to_string()))
    }

    /// Sends an encoded request, and returns the encoded response with its metadata.
    pub(crate) fn unary_raw(
        self,
        path: &'static str,
        request: Vec<u8>,
    ) -> BoxFuture<tonic::Response<Bytes>, Status> {
        Box::pin(async move {
            let mut grpc = Grpc::new(self).max_decoding_message_size(usize::MAX);
            let not_ready =
                |error: StdError| Status::unknown(format!("Service was not ready: {error}"));
            grpc.ready().await.map_err(not_ready)?;
            grpc.unary(tonic::Request::new(request), PathAndQuery::from_static(path), RawCodec)
                .await
        })
    }
}

impl Service<Request<Body>> for AuthChannel {
    type Response = Response<Body>;
    type Error = StdError;
    type Future = BoxFuture<Self::Response, StdError>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        self.channel.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let login = self.login.clone();
        // Use the channel that was polled ready, and leave a clone in its place.
        let other = self.channel.clone();
        let mut channel = replace(&mut self.channel, other);
        Box::pin(async move {
            // A watch's request stream never ends, and its responses may be idle indefinitely, so
            // it gets no timeout or retry here. `WatchForwarder` reopens it.
            if request.uri().path().ends_with("/Watch") {
                return match login {
                    Some(login) => Ok(login.call(channel, request).await?.0),
                    None => Ok(channel.call(request).await?),
                };
            }
            let (head, body) = request.into_parts();
            let request = Request::from_parts(head, body.collect().await?.to_bytes());
            let len = request.body().len();
            let Some(login) = login else {
                let request = request.map(Full::new).map(Body::new);
                return idle_timeout::enforce(len, async { Ok(channel.call(request).await?) })
                    .await;
            };
            let request = request.map(Full::new);
            let (retry_channel, retry_request) = (channel.clone(), request.clone());
            let mut used_token = LazyToken::default();
            let call = async {
                let (response, token) = login.call(channel, request.map(Body::new)).await?;
                used_token = token;
                Ok(response)
            };
            let response = idle_timeout::enforce(len, call).await?;
            if !is_token_rejected(response.headers()) {
                return Ok(response);
            }
            login.discard_token(&used_token);
            let call =
                async { Ok(login.call(retry_channel, retry_request.map(Body::new)).await?.0) };
            idle_timeout::enforce(len, call).await
        })
    }
}

fn is_token_rejected(headers: &HeaderMap) -> bool {
    let status = Status::from_header_map(headers);
    status.is_some_and(|status| TOKEN_ERRORS.contains(&status.message()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_hides_password_and_token() {
        let login =
            EtcdLogin::new(EtcdCredentials { name: "guest".into(), password: "secret".into() });
        login.token().set(Some(token_header("token.1".into()).unwrap())).unwrap();
        let printed = format!("{login:?}");
        assert!(printed.contains("guest"), "{printed}");
        assert!(!printed.contains("secret") && !printed.contains("token.1"), "{printed}");
    }
}
