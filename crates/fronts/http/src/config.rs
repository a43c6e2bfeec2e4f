//! An app's configurations. They outlive the app, so these routes also work while it is down.

use std::collections::BTreeSet;

use axum::extract::{Path, State};
use synod_api::{
    ConfigChangeResponse, ConfigDetails, ConfigHistory, ConfigList, ConfigOverview,
    ConfigRollbackBody, ConfigSetBody, ConfigVersionInfo, ConfigVersionParams,
};
use synod_config::{ConfigChange, ConfigVersion};
use synod_controller::ChangeNote;
use synod_document::format_name;
use synod_jobs::AppReadError;
use synod_rest::{AppName, Json, JsonBody, Problem, ProblemKind, QueryParams, check_name};
use synod_sys::clock::now_ms;

use crate::api::AdminApi;

type ConfigPath = Path<(String, String)>;

/// Lists the configurations that the app owns or reads with `from`.
pub(crate) async fn list(
    State(api): State<AdminApi>,
    AppName(app): AppName,
) -> Result<Json<ConfigList>, Problem> {
    let owned = api.deployer().configs().list(&app).await?;
    let (declared, services) = match api.jobs().app(&app).await {
        Ok(manifest) => (manifest.configs, manifest.services),
        Err(AppReadError::NotFound(_)) if !owned.is_empty() => Default::default(),
        Err(error) => return Err(error.into()),
    };
    let names: BTreeSet<_> =
        owned.into_iter().map(|head| head.name).chain(declared.into_keys()).collect();
    let mut configs = Vec::new();
    for name in names {
        let ConfigDetails { name, from, info, content } = details(&api, &app, name, None).await?;
        let users = services.iter().filter(|(_, service)| service.config_names().contains(&*name));
        configs.push(ConfigOverview {
            services: users.map(|(name, _)| name.clone()).collect(),
            name,
            from,
            format: format_name(content.format).to_owned(),
            active: content.active,
            current: info,
        });
    }
    Ok(Json(ConfigList { configs }))
}

pub(crate) async fn show(
    State(api): State<AdminApi>,
    path: ConfigPath,
    QueryParams(params): QueryParams<ConfigVersionParams>,
) -> Result<Json<ConfigDetails>, Problem> {
    let (app, name) = checked_names(path)?;
    details(&api, &app, name, params.version).await.map(Json)
}

pub(crate) async fn history(
    State(api): State<AdminApi>,
    path: ConfigPath,
) -> Result<Json<ConfigHistory>, Problem> {
    let (app, name) = checked_names(path)?;
    let (owner, name) = api.deployer().config_owner(&app, &name).await?;
    let versions = api.deployer().configs().history(&owner, &name).await?;
    Ok(Json(ConfigHistory { versions: versions.iter().map(version_info).collect() }))
}

pub(crate) async fn set(
    State(api): State<AdminApi>,
    path: ConfigPath,
    JsonBody(body): JsonBody<ConfigSetBody>,
) -> Result<Json<ConfigChangeResponse>, Problem> {
    let change = ConfigChange::Set { profile: body.profile, text: body.text };
    let note = ChangeNote::new(synod_rest::author(body.author), body.message, now_ms());
    commit(&api, path, &change, body.expected_version, &note).await.map(Json)
}

pub(crate) async fn rollback(
    State(api): State<AdminApi>,
    path: ConfigPath,
    JsonBody(body): JsonBody<ConfigRollbackBody>,
) -> Result<Json<ConfigChangeResponse>, Problem> {
    let change = ConfigChange::Rollback { to: body.version };
    let note = ChangeNote::new(synod_rest::author(body.author), body.message, now_ms());
    commit(&api, path, &change, body.expected_version, &note).await.map(Json)
}

async fn commit(
    api: &AdminApi,
    path: ConfigPath,
    change: &ConfigChange,
    expected: Option<u64>,
    note: &ChangeNote,
) -> Result<ConfigChangeResponse, Problem> {
    let (app, name) = checked_names(path)?;
    let outcome = api.deployer().change_config(&app, &name, change, expected, note).await?;
    Ok(ConfigChangeResponse {
        version: outcome.version.unwrap_or_default(),
        previous_version: outcome.previous.unwrap_or_default(),
        release: outcome.release,
        affected: outcome.services,
    })
}

async fn details(
    api: &AdminApi,
    app: &str,
    name: String,
    number: Option<u64>,
) -> Result<ConfigDetails, Problem> {
    let (owner, stored_name) = api.deployer().config_owner(app, &name).await?;
    let version = api.deployer().configs().get(&owner, &stored_name, number).await?;
    let from = (owner != app).then(|| format!("{owner}/{stored_name}"));
    Ok(ConfigDetails { name, from, info: version_info(&version), content: version.content })
}

fn version_info(version: &ConfigVersion) -> ConfigVersionInfo {
    let ChangeNote { author, message, at_ms } = version.note.clone();
    ConfigVersionInfo { version: version.number, author, message, at_ms }
}

fn checked_names(Path((app, name)): ConfigPath) -> Result<(String, String), Problem> {
    check_name("app", &app, ProblemKind::AppNotFound)?;
    check_name("config", &name, ProblemKind::ConfigNotFound)?;
    Ok((app, name))
}
