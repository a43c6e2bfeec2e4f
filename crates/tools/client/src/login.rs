//! Requests in the name of a user of the etcd API. A member gives a token for name and password.

use anyhow::{Context, Result};
use http::{HeaderValue, Method, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Bytes;
use serde::Deserialize;
use serde_json::json;
use synod_etcd_store::EtcdCredentials;
use synod_operation::{Failure, FailureKind};
use tokio::sync::OnceCell;

use crate::{Asked, Endpoint, hung_up, refusal};

/// A user at one member.
#[derive(Debug)]
pub(crate) struct Login {
    user: EtcdCredentials,
    /// None where the cluster has no users.
    token: OnceCell<Option<HeaderValue>>,
}

/// What the member answers to a password.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Verdict {
    token: String,
    message: String,
}

impl Login {
    pub(crate) fn new(user: EtcdCredentials) -> Self {
        Self { user, token: OnceCell::new() }
    }

    /// The token, if the member has given one already.
    pub(crate) fn present(&self) -> Option<&HeaderValue> {
        self.token.get()?.as_ref()
    }

    /// The token, for which the password is sent once.
    pub(crate) async fn token(&self, endpoint: &Endpoint) -> Result<Option<&HeaderValue>> {
        Ok(self.token.get_or_try_init(|| self.authenticate(endpoint)).await?.as_ref())
    }

    async fn authenticate(&self, endpoint: &Endpoint) -> Result<Option<HeaderValue>> {
        let EtcdCredentials { name, password } = &self.user;
        let body = Bytes::from(json!({ "name": name, "password": password }).to_string());
        let asked = Asked { method: Method::POST, path: "/v3/auth/authenticate", body, key: None };
        let response = endpoint.exchange(&asked, None).await?;
        let status = response.status();
        let bytes = response.into_body().collect().await.map_err(hung_up)?.to_bytes();
        let verdict: Verdict = serde_json::from_slice(&bytes).unwrap_or_default();
        match status {
            StatusCode::OK => {
                let header = HeaderValue::try_from(format!("Bearer {}", verdict.token));
                let mut header = header.context("the member gave a token that cannot be sent")?;
                header.set_sensitive(true);
                Ok(Some(header))
            }
            _ if verdict.message.ends_with("authentication is not enabled") => Ok(None),
            _ if verdict.message.contains("authentication failed") => {
                let message = format!("{endpoint} knows no user {name} with this password");
                Err(Failure::new(FailureKind::Denied, message).into())
            }
            _ => Err(refusal(status, &bytes).into()),
        }
    }
}
