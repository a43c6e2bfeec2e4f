//! Authenticates as an etcd API user, by exchanging name and password for a token.

use anyhow::{Context, Result};
use http::{HeaderValue, Method, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Bytes;
use serde::Deserialize;
use serde_json::json;
use synod_etcd_store::EtcdCredentials;
use synod_operation::{Failure, FailureKind};
use tokio::sync::OnceCell;

use crate::{AdminTransport, RequestSpec, connection_lost, response_failure};

/// A user's credentials and cached token for one member.
#[derive(Debug)]
pub(crate) struct UserLogin {
    user: EtcdCredentials,
    /// `None` if the cluster has authentication disabled.
    token: OnceCell<Option<HeaderValue>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct LoginResponse {
    token: String,
    message: String,
}

impl UserLogin {
    pub(crate) fn new(user: EtcdCredentials) -> Self {
        Self { user, token: OnceCell::new() }
    }

    pub(crate) fn cached_token(&self) -> Option<&HeaderValue> {
        self.token.get()?.as_ref()
    }

    /// Returns the token, authenticating on first use.
    pub(crate) async fn token(&self, endpoint: &AdminTransport) -> Result<Option<&HeaderValue>> {
        Ok(self.token.get_or_try_init(|| self.authenticate(endpoint)).await?.as_ref())
    }

    async fn authenticate(&self, endpoint: &AdminTransport) -> Result<Option<HeaderValue>> {
        let EtcdCredentials { name, password } = &self.user;
        let body = Bytes::from(json!({ "name": name, "password": password }).to_string());
        let spec = RequestSpec {
            method: Method::POST,
            path: "/v3/auth/authenticate",
            body,
            idempotency_key: None,
        };
        let response = endpoint.exchange(&spec, None).await?;
        let status = response.status();
        let bytes = response.into_body().collect().await.map_err(connection_lost)?.to_bytes();
        let parsed: LoginResponse = serde_json::from_slice(&bytes).unwrap_or_default();
        match status {
            StatusCode::OK => {
                let header = HeaderValue::try_from(format!("Bearer {}", parsed.token));
                let mut header = header.context("the member returned an invalid token")?;
                header.set_sensitive(true);
                Ok(Some(header))
            }
            _ if parsed.message.ends_with("authentication is not enabled") => Ok(None),
            _ if parsed.message.contains("authentication failed") => {
                let message = format!(
                    "failed to log in to {endpoint} as {name}: invalid user name or password"
                );
                Err(Failure::new(FailureKind::Denied, message).into())
            }
            _ => Err(response_failure(status, &bytes).into()),
        }
    }
}
