//! An app's releases.

use http::Method;
use synod_api::{ReleaseDiffParams, ReleaseList, RollbackBody, RollbackResponse};
use synod_releases::{Release, ReleaseDiff, UsedDigests};

use super::{AppClient, ResponseFuture, with_query};
use crate::AdminClient;

impl AdminClient {
    pub fn list_digests(&self) -> ResponseFuture<'_, UsedDigests> {
        self.fetch("/v1/digests".into())
    }
}

impl<'a> AppClient<'a> {
    pub fn list_releases(self) -> ResponseFuture<'a, ReleaseList> {
        self.client.fetch(self.path("/releases"))
    }

    pub fn show_release(self, number: u64) -> ResponseFuture<'a, Release> {
        self.client.fetch(self.path(&format!("/releases/{number}")))
    }

    pub fn diff_releases(self, from: Option<u64>, to: u64) -> ResponseFuture<'a, ReleaseDiff> {
        let path = self.path(&format!("/releases/{to}/diff"));
        self.client.fetch(with_query(&path, &ReleaseDiffParams { from }))
    }

    pub fn roll_back(self, body: &RollbackBody) -> ResponseFuture<'a, RollbackResponse> {
        self.client.with_body(Method::POST, self.path("/rollback"), body)
    }
}
