//! Handlers that plan, apply, show, watch, restart and remove apps.

use std::collections::BTreeMap;

use axum::extract::State;
use axum::response::Response;
use bytes::Bytes;
use http::StatusCode;
use synod_agent::{check_users, service_environment, service_urls};
use synod_api::{AffectedServices, AppliedManifest, ApplyBody, RestartBody, ServiceUrls};
use synod_deploy::DeployRequest;
use synod_jobs::{AppFingerprints, AppOverview, AppStatus, ApplyPlan, Jobs, StatusWatch};
use synod_rest::{
    AppName, Json, JsonBody, LineSource, Problem, ProblemKind, ServiceName, ndjson_response,
};
use synod_spec::App;

use crate::api::AdminApi;
use crate::pending::change_notes;
use crate::{app_body, existing_data, kubernetes};

type AcceptedResponse = (StatusCode, Json<AffectedServices>);

fn accepted(services: Vec<String>) -> AcceptedResponse {
    (StatusCode::ACCEPTED, Json(AffectedServices { services }))
}

/// Validates the body. Also returns a `Jobs` handle with the caller's environment.
fn parse_apply(api: &AdminApi, body: ApplyBody) -> Result<(DeployRequest, Jobs), Problem> {
    let (request, caller_env) = app_body::validate(body, api.environments().daemon_environment())?;
    Ok((request, api.jobs_for(caller_env)?))
}

/// Checks that this machine and its store can run the app.
async fn check_support(api: &AdminApi, app: &App) -> Result<(), Problem> {
    // Kubernetes has its own message.
    if let (None, None) = (&api.deps().catalog, &api.deps().kube)
        && let Some(service) = app.services.values().find(|service| service.external.is_some())
    {
        let reason = format!(
            "external.{0}: this daemon has no Consul catalog; set SYNOD_LISTEN_CONSUL and restart it, or use \
             a profile that declares [service.{0}] instead",
            service.name
        );
        return Err(Problem::new(ProblemKind::Unsupported, reason));
    }
    let checked =
        check_users(app).await.and_then(|()| api.subscriptions().check_store_support(app));
    checked.map_err(|reason| Problem::new(ProblemKind::Unsupported, reason))
}

pub(crate) async fn plan(
    State(api): State<AdminApi>,
    JsonBody(body): JsonBody<ApplyBody>,
) -> Result<Json<ApplyPlan>, Problem> {
    let (request, jobs) = parse_apply(&api, body)?;
    Ok(Json(plan_deploy(&api, request, &jobs).await?))
}

/// Returns the changes that [`deploy`] would make.
pub(crate) async fn plan_deploy(
    api: &AdminApi,
    mut request: DeployRequest,
    jobs: &Jobs,
) -> Result<ApplyPlan, Problem> {
    check_support(api, &request.params.app).await?;
    kubernetes::check(api, &request, jobs).await?;
    existing_data::keep_paths(api, &mut request.params).await?;
    let mut plan = api.deployer().plan(jobs, &request).await?;
    plan.notes.extend(notes(api, &request.params.app).await);
    Ok(plan)
}

async fn notes(api: &AdminApi, app: &App) -> Vec<String> {
    change_notes(api.jobs(), api.subscriptions(), api.sagas(), app).await
}

pub(crate) async fn apply(
    State(api): State<AdminApi>,
    JsonBody(body): JsonBody<ApplyBody>,
) -> Result<Json<ApplyPlan>, Problem> {
    let (request, jobs) = parse_apply(&api, body)?;
    app_body::check_resolved(&request.params.app)?;
    Ok(Json(deploy(&api, request, &jobs).await?))
}

/// Applies a validated request, and activates the app's subscriptions and saga triggers.
pub(crate) async fn deploy(
    api: &AdminApi,
    mut request: DeployRequest,
    jobs: &Jobs,
) -> Result<ApplyPlan, Problem> {
    kubernetes::check(api, &request, jobs).await?;
    let history = existing_data::keep_paths(api, &mut request.params).await?;
    let obsolete_bindings = existing_data::bind(api, &request.params.app, &history).await?;
    let apply = &request.params;
    check_support(api, &apply.app).await?;
    let is_exiting = api.is_exiting().read().await;
    if *is_exiting {
        // Respond only once a new daemon can be started, so that the client's retry works.
        api.tasks().cancelled().await;
        let detail =
            "the daemon exited after its last app was removed, and nothing was changed; try again";
        return Err(Problem::new(ProblemKind::DaemonStopped, detail));
    }
    let name = &apply.app.name;
    let has_keyspace = api.keyspaces().exists(name).await?;
    if has_keyspace {
        let keyspace = api.keyspaces().open(name).await?;
        // Save the current saga definitions before they are replaced: events that wait to start a
        // saga still need them, and release 0.2.0 did not store them.
        if let Err(error) = api.sagas().sync_triggers(name, keyspace).await {
            tracing::warn!(app = name, %error, "cannot store the current saga triggers");
        }
    }
    let notes = notes(api, &apply.app).await;
    let mut plan = api.deployer().apply(jobs, &request).await?;
    existing_data::delete_bindings(api.store(), obsolete_bindings).await;
    plan.notes.extend(notes);
    // Start new subscriptions before responding, so that they receive every event published
    // afterwards.
    api.subscriptions().activate(&apply.app).await?;
    if has_keyspace || apply.app.sagas.values().any(|saga| saga.on.is_some()) {
        api.sagas().sync_triggers(name, api.keyspaces().get_or_create(name).await?).await?;
    }
    if apply.app.routes.values().any(|route| route.tls.is_some() || route.policies.auth.is_some()) {
        plan.notes.extend(api.sync_gateway().await.err().map(str::to_owned));
    }
    Ok(plan)
}

pub(crate) async fn list(State(api): State<AdminApi>) -> Result<Json<Vec<AppOverview>>, Problem> {
    Ok(Json(api.jobs().apps().await?))
}

pub(crate) async fn status(
    State(api): State<AdminApi>,
    AppName(app): AppName,
) -> Result<Json<AppStatus>, Problem> {
    Ok(Json(api.jobs().status(&app).await?))
}

/// Returns the manifest as last applied. The file may have changed since.
pub(crate) async fn manifest(
    State(api): State<AdminApi>,
    AppName(app): AppName,
) -> Result<Json<AppliedManifest>, Problem> {
    Ok(Json(AppliedManifest { app: api.jobs().app(&app).await? }))
}

/// Returns the environment variables with which the app's services find each other.
pub(crate) async fn environment(
    State(api): State<AdminApi>,
    AppName(app): AppName,
) -> Result<Json<BTreeMap<String, String>>, Problem> {
    let record = api.jobs().app(&app).await?;
    if api.daemon_info().kubernetes.is_some() {
        return Ok(Json(synod_k8s::service_environment(&record)));
    }
    let addresses = api.addresses().list(Some(&app)).await?;
    Ok(Json(service_environment(&record, &addresses)))
}

/// Returns the app's URLs, by service and port.
pub(crate) async fn addresses(
    State(api): State<AdminApi>,
    AppName(app): AppName,
) -> Result<Json<ServiceUrls>, Problem> {
    let record = api.jobs().app(&app).await?;
    if api.daemon_info().kubernetes.is_some() {
        return Ok(Json(synod_k8s::service_urls(&record)));
    }
    let addresses = api.addresses().list(Some(&app)).await?;
    Ok(Json(service_urls(&record, &addresses)))
}

pub(crate) async fn down(
    State(api): State<AdminApi>,
    AppName(app): AppName,
) -> Result<AcceptedResponse, Problem> {
    let status = api.jobs().status(&app).await?;
    api.jobs().down(&app).await?;
    Ok(accepted(status.services.into_iter().map(|service| service.name).collect()))
}

pub(crate) async fn restart_all(
    State(api): State<AdminApi>,
    AppName(app): AppName,
    body: Bytes,
) -> Result<AcceptedResponse, Problem> {
    Ok(accepted(api.jobs().restart_with_files(&app, None, &parse_restart_body(&body)).await?))
}

pub(crate) async fn restart(
    State(api): State<AdminApi>,
    name: ServiceName,
    body: Bytes,
) -> Result<AcceptedResponse, Problem> {
    let service = Some(name.service.as_str());
    Ok(accepted(
        api.jobs().restart_with_files(&name.app, service, &parse_restart_body(&body)).await?,
    ))
}

/// Parses a restart body. An invalid one is ignored, because the first release accepted any body.
fn parse_restart_body(body: &[u8]) -> AppFingerprints {
    let body = serde_json::from_slice(body).ok();
    body.map(|RestartBody { builds, sources }| AppFingerprints { builds, sources })
        .unwrap_or_default()
}

pub(crate) async fn stop(
    State(api): State<AdminApi>,
    name: ServiceName,
) -> Result<AcceptedResponse, Problem> {
    api.jobs().stop(&name.app, &name.service).await?;
    Ok(accepted(vec![name.service]))
}

/// Streams the current status, then each change until the app is removed.
pub(crate) async fn watch(
    State(api): State<AdminApi>,
    AppName(app): AppName,
) -> Result<Response, Problem> {
    let permit = api.app_api().wait_permit()?;
    let mut watch = api.jobs().watch_status(&app).await?;
    let first = match watch.next().await? {
        Some(status) => status,
        // Unlike the watch, `status` fails for an unknown app and suggests a similar name.
        None => api.jobs().status(&app).await?,
    };
    Ok(ndjson_response(api.tasks(), permit, StatusStream { first: Some(first), watch }))
}

struct StatusStream {
    first: Option<AppStatus>,
    watch: StatusWatch,
}

impl LineSource for StatusStream {
    type Line = AppStatus;

    async fn next(&mut self) -> Result<Option<AppStatus>, String> {
        match self.first.take() {
            Some(first) => Ok(Some(first)),
            None => self.watch.next().await.map_err(|error| error.to_string()),
        }
    }
}
