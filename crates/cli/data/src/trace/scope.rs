//! Selects the app and service whose traces are listed.

use anyhow::Result;
use synod_api::TraceParams;
use synod_cli_session::manifest_file::{self, LocalManifest};
use synod_cli_session::resolve::{self, QualifiedService};
use synod_client::AdminClient;
use synod_jobs::AppOverview;
use synod_operation::{Failure, FailureKind};
use synod_text::did_you_mean;

/// Synod's own components, which belong to no app.
const BUILT_IN_SERVICES: [&str; 2] = ["gateway", "store"];

/// An app and a service. `None` matches any.
pub(super) struct TraceScope {
    app: Option<String>,
    service: Option<String>,
    /// Whether the app defaults to that of the nearest manifest.
    is_default_app: bool,
}

impl TraceScope {
    /// Builds the scope from `--app` and `--service`.
    pub(super) fn new(app: Option<&str>, service: Option<&str>) -> Result<Self> {
        let app = app.map(|arg| manifest_file::app_name(arg).unwrap_or_else(|| arg.to_owned()));
        let (app, service) = match (app, service.and_then(|arg| arg.split_once('/'))) {
            (Some(app), Some((other, service))) if app != other => {
                let message = format!("{other}/{service} is not a service of the app {app}");
                return Err(Failure::new(FailureKind::Usage, message).into());
            }
            (_, Some((app, service))) => (Some(app.to_owned()), Some(service)),
            (app, None) => (app, service),
        };
        Ok(Self {
            is_default_app: app.is_none(),
            app: app.or_else(|| LocalManifest::find()?.app),
            service: service.map(str::to_owned),
        })
    }

    /// Returns the query parameters for this scope.
    pub(super) fn params(&self, limit: usize) -> TraceParams {
        TraceParams {
            app: self.app.clone(),
            service: self.service.clone(),
            limit,
            ..Default::default()
        }
    }

    /// Fails if the app or service is neither running nor in any trace. Traces outlive their apps.
    pub(super) async fn ensure_known(&self, client: &AdminClient) -> Result<()> {
        let Err(error) = self.ensure_running(client).await else { return Ok(()) };
        let page = client.list_traces(&self.params(1)).await?;
        if page.traces.is_empty() && page.searched_since_us.is_none() {
            return Err(error);
        }
        Ok(())
    }

    async fn ensure_running(&self, client: &AdminClient) -> Result<()> {
        let is_component =
            self.service.as_deref().is_some_and(|name| BUILT_IN_SERVICES.contains(&name));
        match (self.app.as_deref(), &self.service) {
            (Some(""), _) | (None, None) => Ok(()),
            (Some(_), None) if self.is_default_app => Ok(()),
            (Some(app), None) => resolve::app(client, Some(app)).await.map(drop),
            (Some(app), Some(service)) => {
                let app = resolve::app(client, Some(app)).await?;
                let found = QualifiedService { app, service: service.clone() };
                match resolve::ensure_service_exists(client, &found).await {
                    Err(error) if is_component => Err(not_found(format!(
                        "{error}; for Synod's own components, pass --app ''"
                    ))),
                    checked => checked,
                }
            }
            (None, Some(_)) if is_component => Ok(()),
            (None, Some(service)) => ensure_in_any_app(&client.list_apps().await?, service),
        }
    }
}

fn ensure_in_any_app(apps: &[AppOverview], service: &str) -> Result<()> {
    let all = apps.iter().flat_map(|app| &app.services).map(|job| job.service.as_str());
    if all.clone().any(|name| name == service) {
        return Ok(());
    }
    let suggestion = did_you_mean(service, all);
    let hint = if suggestion.is_empty() { "; `synod ps` lists them" } else { &suggestion };
    Err(not_found(format!("no app has a service {service}{hint}")))
}

fn not_found(message: String) -> anyhow::Error {
    Failure::new(FailureKind::NotFound, message).into()
}
