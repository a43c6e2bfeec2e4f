//! Calls in a user's name. Etcd takes name and password once, and gives a token for them that comes with
//! each call, until it has forgotten it.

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

/// What etcd says of a call whose token is worth nothing any more. Nothing was done, so it is made again.
const TOKEN_ERRORS: [&str; 3] = [
    "etcdserver: invalid auth token",
    "etcdserver: revision of auth store is old",
    "etcdserver: user name is empty",
];

/// A user of etcd's.
#[derive(Clone)]
pub struct EtcdCredentials {
    pub name: String,
    pub password: String,
}

impl fmt::Debug for EtcdCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("User").field("name", &self.name).finish_non_exhaustive()
    }
}

/// A token, got when it is needed. There is none where etcd asks nobody who they are.
type LazyToken = Arc<OnceCell<Option<HeaderValue>>>;

/// A user with the token that is good now. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct EtcdLogin {
    user: Arc<EtcdCredentials>,
    token: Arc<Mutex<LazyToken>>,
}

impl EtcdLogin {
    pub(crate) fn new(user: EtcdCredentials) -> Self {
        Self { user: Arc::new(user), token: Arc::default() }
    }

    /// The same user, who keeps this token when the others get another one.
    pub(crate) fn pin_token(&self) -> Self {
        Self { user: Arc::clone(&self.user), token: Arc::new(Mutex::new(self.token())) }
    }

    pub(crate) fn token(&self) -> LazyToken {
        Arc::clone(&self.token.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Has the next call get another token than `refused`.
    pub(crate) fn renew(&self, rejected: &LazyToken) {
        let mut token = self.token.lock().unwrap_or_else(PoisonError::into_inner);
        // Of many calls that were refused together, the first one has done so.
        if Arc::ptr_eq(&token, rejected) {
            *token = LazyToken::default();
        }
    }

    /// Makes a call, and answers with which token.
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
        let EtcdCredentials { name, password } = (*self.user).clone();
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

/// What a token is sent as.
fn token_header(token: String) -> Result<HeaderValue, Status> {
    let header = HeaderValue::try_from(token);
    let mut header = header.map_err(|_| Status::unknown("etcd gave a token that can't be sent"))?;
    // It is as good as the password, and not to be printed either.
    header.set_sensitive(true);
    Ok(header)
}

/// A channel whose calls are made in a user's name, if there is one.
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
        // The one that is ready makes the call.
        let other = self.channel.clone();
        let mut channel = replace(&mut self.channel, other);
        Box::pin(async move {
            // The requests of a watch never end, and its answers rest for any time. Whoever watches sees to
            // it that it begins anew.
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
            login.renew(&used_token);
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
