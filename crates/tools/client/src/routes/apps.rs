//! Apps and their services.

use std::collections::BTreeMap;

use anyhow::Result;
use http::Method;
use serde_json::Value;
use synod_api::{
    AppliedManifest, ApplyRequest, ExplainRequest, MeshReport, PendingWork, QuotaUsage,
    RestartBody, RouteExplanation, ServiceParams, ServiceUrls, UsageParams, UsageSnapshot,
    VolumeList,
};
use synod_jobs::{AppOverview, AppStatus, ApplyPlan};

use super::{AppClient, ResponseFuture, discard, with_query};
use crate::{AdminClient, JsonLineStream, percent_encode};

impl AdminClient {
    pub fn list_apps(&self) -> ResponseFuture<'_, Vec<AppOverview>> {
        self.fetch("/v1/apps".into())
    }

    pub fn list_volumes(&self) -> ResponseFuture<'_, VolumeList> {
        self.fetch("/v1/volumes".into())
    }

    pub fn plan_app(&self, request: &ApplyRequest) -> ResponseFuture<'_, ApplyPlan> {
        self.with_body(Method::POST, "/v1/plan".into(), request)
    }

    pub fn apply_app(&self, request: &ApplyRequest) -> ResponseFuture<'_, ApplyPlan> {
        self.with_body(Method::POST, "/v1/apply".into(), request)
    }

    /// Returns the JSON of [`synod_api::RegistrationList`].
    pub fn list_services_json(&self, params: &ServiceParams) -> ResponseFuture<'_, Value> {
        self.fetch(with_query("/v1/services", params))
    }

    pub fn explain_route(&self, request: &ExplainRequest) -> ResponseFuture<'_, RouteExplanation> {
        self.with_body(Method::POST, "/v1/routes/explain".to_owned(), request)
    }

    pub fn show_usage(&self, params: &UsageParams) -> ResponseFuture<'_, UsageSnapshot> {
        self.fetch(with_query("/v1/usage", params))
    }

    /// Returns the status of every app, or of only one.
    pub async fn apps(&self, app_filter: Option<&str>) -> Result<Vec<AppStatus>> {
        if let Some(app) = app_filter {
            return Ok(vec![self.app(app).show().await?]);
        }
        let mut apps = Vec::new();
        for overview in self.list_apps().await? {
            // The app may have been removed since it was listed.
            apps.extend(self.app(&overview.app).show().await.ok());
        }
        Ok(apps)
    }

    /// Returns an app's addresses, or none if the app is gone or the daemon is version 0.1.0.
    pub async fn addresses(&self, app: &str) -> ServiceUrls {
        self.app(app).show_addresses().await.unwrap_or_default()
    }
}

impl<'a> AppClient<'a> {
    pub fn show(self) -> ResponseFuture<'a, AppStatus> {
        self.client.fetch(self.path(""))
    }

    pub fn delete_volumes(self) -> ResponseFuture<'a, VolumeList> {
        self.client.without_body(Method::DELETE, self.path("/volumes"))
    }

    pub fn delete(self) -> ResponseFuture<'a, ()> {
        discard(self.client.without_body(Method::DELETE, self.path("")))
    }

    pub fn show_addresses(self) -> ResponseFuture<'a, ServiceUrls> {
        self.client.fetch(self.path("/addresses"))
    }

    /// Returns the variables with which the services find each other, such as `<NAME>_URL`.
    pub fn show_environment(self) -> ResponseFuture<'a, BTreeMap<String, String>> {
        self.client.fetch(self.path("/environment"))
    }

    pub fn show_manifest(self) -> ResponseFuture<'a, AppliedManifest> {
        self.client.fetch(self.path("/manifest"))
    }

    pub fn show_pending_work(self) -> ResponseFuture<'a, PendingWork> {
        self.client.fetch(self.path("/pending"))
    }

    pub fn show_mesh(self) -> ResponseFuture<'a, MeshReport> {
        self.client.fetch(self.path("/mesh"))
    }

    pub fn show_quota(self) -> ResponseFuture<'a, QuotaUsage> {
        self.client.fetch(self.path("/quota"))
    }

    pub fn stop_service(self, service: &str) -> ResponseFuture<'a, ()> {
        let path = self.path(&format!("/services/{}/stop", percent_encode(service)));
        discard(self.client.without_body(Method::POST, path))
    }

    /// Makes the daemon write the files and secrets of an ended instance, or of the service's last
    /// start, to their directory again.
    pub fn restore_values(self, service: &str, instance: Option<&str>) -> ResponseFuture<'a, ()> {
        let path = self.path(&format!("/services/{}/restore-values", percent_encode(service)));
        let path = with_query(&path, &[("instance", instance)]);
        discard(self.client.without_body(Method::POST, path))
    }

    pub fn restart_service(
        self,
        service: &str,
        body: Option<&RestartBody>,
    ) -> ResponseFuture<'a, ()> {
        let path = self.path(&format!("/services/{}/restart", percent_encode(service)));
        discard(match body {
            Some(body) => self.client.with_body(Method::POST, path, body),
            None => self.client.without_body(Method::POST, path),
        })
    }

    /// Streams an [`AppStatus`] on each change, until the app is gone.
    pub fn watch(self) -> ResponseFuture<'a, JsonLineStream> {
        Box::pin(async move { self.client.stream(&self.path("/watch")).await })
    }
}
