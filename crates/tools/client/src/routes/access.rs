//! The routes of access tokens.

use http::Method;
use synod_api::{AccessTokenBody, AccessTokenInfo, AccessTokenList, LoginInfo};

use super::ResponseFuture;
use crate::{AdminClient, percent_encode};

impl AdminClient {
    pub fn add_access_token(&self, body: &AccessTokenBody) -> ResponseFuture<'_, AccessTokenInfo> {
        self.with_body(Method::POST, "/v1/access-tokens".into(), body)
    }

    pub fn list_access_tokens(&self) -> ResponseFuture<'_, AccessTokenList> {
        self.fetch("/v1/access-tokens".into())
    }

    pub fn remove_access_token(&self, name: &str) -> ResponseFuture<'_, AccessTokenInfo> {
        self.without_body(Method::DELETE, format!("/v1/access-tokens/{}", percent_encode(name)))
    }

    /// Describes the user of a remote client.
    pub fn show_login(&self) -> ResponseFuture<'_, LoginInfo> {
        self.fetch("/v1/login".into())
    }
}
