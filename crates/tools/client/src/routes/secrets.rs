//! An app's secrets, and the root key.

use http::Method;
use synod_api::{
    RootKeyRotationBody, SecretChangeResponse, SecretHistory, SecretList, SecretNoteParams,
    SecretValueBody,
};
use synod_secrets::RootKeyStatus;

use super::{AppClient, ResponseFuture, with_query};
use crate::{AdminClient, percent_encode};

impl AdminClient {
    pub fn show_root_key(&self) -> ResponseFuture<'_, RootKeyStatus> {
        self.fetch("/v1/root-key".into())
    }

    pub fn rotate_root_key(&self, body: &RootKeyRotationBody) -> ResponseFuture<'_, RootKeyStatus> {
        self.with_body(Method::POST, "/v1/root-key/rotate".into(), body)
    }
}

impl<'a> AppClient<'a> {
    pub fn list_secrets(self) -> ResponseFuture<'a, SecretList> {
        self.client.fetch(self.path("/secrets"))
    }

    pub fn show_secret_history(self, name: &str) -> ResponseFuture<'a, SecretHistory> {
        self.client.fetch(self.secret_path(name, "/history"))
    }

    pub fn set_secret(
        self,
        name: &str,
        body: &SecretValueBody,
    ) -> ResponseFuture<'a, SecretChangeResponse> {
        self.client.with_body(Method::POST, self.secret_path(name, ""), body)
    }

    pub fn rotate_secret(
        self,
        name: &str,
        body: &SecretValueBody,
    ) -> ResponseFuture<'a, SecretChangeResponse> {
        self.client.with_body(Method::POST, self.secret_path(name, "/rotation"), body)
    }

    pub fn finish_secret_rotation(
        self,
        name: &str,
        note: &SecretNoteParams,
    ) -> ResponseFuture<'a, SecretChangeResponse> {
        self.client
            .without_body(Method::DELETE, with_query(&self.secret_path(name, "/rotation"), note))
    }

    pub fn remove_secret(
        self,
        name: &str,
        note: &SecretNoteParams,
    ) -> ResponseFuture<'a, SecretChangeResponse> {
        self.client.without_body(Method::DELETE, with_query(&self.secret_path(name, ""), note))
    }

    fn secret_path(self, name: &str, rest: &str) -> String {
        self.path(&format!("/secrets/{}{rest}", percent_encode(name)))
    }
}
