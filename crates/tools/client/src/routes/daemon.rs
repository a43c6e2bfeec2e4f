//! The daemon and its console.

use http::Method;
use serde_json::Value;
use synod_api::{
    ConsoleLink, ConsoleUser, DaemonHealth, ShutdownParams, ShutdownResponse, VersionResponse,
};

use super::{ResponseFuture, discard, with_query};
use crate::AdminClient;

impl AdminClient {
    pub fn show_health(&self) -> ResponseFuture<'_, DaemonHealth> {
        self.fetch("/v1/health".into())
    }

    pub fn show_health_json(&self) -> ResponseFuture<'_, Value> {
        self.fetch("/v1/health".into())
    }

    pub fn show_version(&self) -> ResponseFuture<'_, VersionResponse> {
        self.fetch("/v1/version".into())
    }

    pub fn shutdown(&self) -> ResponseFuture<'_, ()> {
        discard(self.without_body(Method::POST, "/v1/shutdown".into()))
    }

    pub fn shutdown_if_idle(&self) -> ResponseFuture<'_, ShutdownResponse> {
        let path = with_query("/v1/shutdown", &ShutdownParams { if_idle: true });
        self.without_body(Method::POST, path)
    }

    pub fn create_console_link(&self, user: &ConsoleUser) -> ResponseFuture<'_, ConsoleLink> {
        self.with_body(Method::POST, "/v1/console".into(), user)
    }

    pub fn revoke_console(&self) -> ResponseFuture<'_, ()> {
        discard(self.without_body(Method::DELETE, "/v1/console".into()))
    }
}
