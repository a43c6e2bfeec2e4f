//! An app's configurations.

use http::Method;
use synod_api::{
    ConfigChangeResponse, ConfigDetails, ConfigHistory, ConfigList, ConfigRollbackBody,
    ConfigSetBody, ConfigVersionParams,
};

use super::{AppClient, ResponseFuture, with_query};
use crate::percent_encode;

impl<'a> AppClient<'a> {
    pub fn list_configs(self) -> ResponseFuture<'a, ConfigList> {
        self.client.fetch(self.path("/config"))
    }

    /// Returns the given version, or the current one.
    pub fn show_config(
        self,
        name: &str,
        version: Option<u64>,
    ) -> ResponseFuture<'a, ConfigDetails> {
        self.client.fetch(with_query(&self.config_path(name, ""), &ConfigVersionParams { version }))
    }

    pub fn show_config_history(self, name: &str) -> ResponseFuture<'a, ConfigHistory> {
        self.client.fetch(self.config_path(name, "/history"))
    }

    pub fn set_config(
        self,
        name: &str,
        body: &ConfigSetBody,
    ) -> ResponseFuture<'a, ConfigChangeResponse> {
        self.client.with_body(Method::POST, self.config_path(name, ""), body)
    }

    pub fn roll_back_config(
        self,
        name: &str,
        body: &ConfigRollbackBody,
    ) -> ResponseFuture<'a, ConfigChangeResponse> {
        self.client.with_body(Method::POST, self.config_path(name, "/rollback"), body)
    }

    fn config_path(self, name: &str, rest: &str) -> String {
        self.path(&format!("/config/{}{rest}", percent_encode(name)))
    }
}
