//! The routes of secrets and of the root key. None of them returns a value or a key.

use axum::extract::{Path, State};
use synod_api::{
    RootKeyRotationBody, SecretChangeResponse, SecretHistory, SecretList, SecretNoteParams,
    SecretOverview, SecretValueBody,
};
use synod_controller::ChangeNote;
use synod_jobs::AppReadError;
use synod_rest::{
    AppName, Json, JsonBody, Problem, ProblemKind, QueryParams, check_name, is_valid_name, routes,
};
use synod_secrets::{RootKeyStatus, SecretChange, SecretValue};
use synod_sys::clock::now_ms;

use crate::api::AdminApi;

/// The names of the app and of the secret.
type SecretPath = Path<(String, String)>;
type ValueBody = Result<JsonBody<SecretValueBody>, Problem>;
type ChangeResult = Result<Json<SecretChangeResponse>, Problem>;

routes! {
    #[cfg(test)]
    AdminApi;
    "secrets" {
        /// List an app's secrets, without their values
        ///
        /// The app may be down.
        list_secrets: get "/v1/apps/{app}/secrets" => list;
        /// Set a secret's value
        set_secret: post "/v1/apps/{app}/secrets/{name}" => set;
        /// Remove a secret that no service or route uses
        remove_secret: delete "/v1/apps/{app}/secrets/{name}" => remove;
        /// List a secret's versions
        show_secret_history: get "/v1/apps/{app}/secrets/{name}/history" => history;
        /// Start a rotation, which keeps the previous value beside the new one
        rotate_secret: post "/v1/apps/{app}/secrets/{name}/rotation" => rotate;
        /// Finish a rotation, and drop the previous value
        finish_secret_rotation: delete "/v1/apps/{app}/secrets/{name}/rotation" => finish;
        /// Show the root key's id, and the secrets that this daemon cannot decrypt
        show_root_key: get "/v1/root-key" => show_key;
        /// Switch to a new root key
        rotate_root_key: post "/v1/root-key/rotate" => rotate_key;
    }
}

async fn list(
    State(api): State<AdminApi>,
    AppName(app): AppName,
) -> Result<Json<SecretList>, Problem> {
    let infos = api.deployer().secrets().list(&app).await?;
    let running = match api.deps().jobs.app(&app).await {
        Err(AppReadError::NotFound(_)) => None,
        found => Some(found?),
    };
    let secrets = infos.into_iter().map(|info| {
        let services = running.iter().flat_map(|app| &app.services);
        let users = services.filter(|(_, service)| service.secret_names().contains(&*info.name));
        let routes = running.iter().flat_map(|app| app.routes_using_secret(&info.name)).collect();
        SecretOverview { services: users.map(|(name, _)| name.clone()).collect(), routes, info }
    });
    Ok(Json(SecretList { secrets: secrets.collect() }))
}

async fn history(
    State(api): State<AdminApi>,
    path: SecretPath,
) -> Result<Json<SecretHistory>, Problem> {
    let (app, name) = check_path(path)?;
    Ok(Json(SecretHistory { versions: api.deployer().secrets().history(&app, &name).await? }))
}

async fn set(State(api): State<AdminApi>, path: SecretPath, body: ValueBody) -> ChangeResult {
    let (value, note) = check_body(body)?;
    let value = value.ok_or_else(|| body_problem(ProblemKind::InvalidBody))?;
    commit(&api, path, SecretChange::Set(value), note).await
}

async fn rotate(State(api): State<AdminApi>, path: SecretPath, body: ValueBody) -> ChangeResult {
    let (value, note) = check_body(body)?;
    commit(&api, path, SecretChange::Rotate(value), note).await
}

async fn finish(
    State(api): State<AdminApi>,
    path: SecretPath,
    QueryParams(note): QueryParams<SecretNoteParams>,
) -> ChangeResult {
    commit(&api, path, SecretChange::Finish, note).await
}

async fn remove(
    State(api): State<AdminApi>,
    path: SecretPath,
    QueryParams(note): QueryParams<SecretNoteParams>,
) -> ChangeResult {
    commit(&api, path, SecretChange::Remove, note).await
}

async fn show_key(State(api): State<AdminApi>) -> Result<Json<RootKeyStatus>, Problem> {
    Ok(Json(api.deployer().secrets().key_status().await?))
}

async fn rotate_key(
    State(api): State<AdminApi>,
    JsonBody(body): JsonBody<RootKeyRotationBody>,
) -> Result<Json<RootKeyStatus>, Problem> {
    api.deployer().secrets().rotate_key(body.force).await?;
    show_key(State(api)).await
}

async fn commit(
    api: &AdminApi,
    path: SecretPath,
    change: SecretChange,
    note: SecretNoteParams,
) -> ChangeResult {
    let (app, name) = check_path(path)?;
    let note = ChangeNote::new(synod_rest::author(note.author), note.message, now_ms());
    let outcome = api.deployer().change_secret(&app, &name, &change, &note).await?;
    api.sync_gateway().await.map_err(|detail| Problem::new(ProblemKind::OutcomeUnknown, detail))?;
    Ok(Json(SecretChangeResponse {
        version: outcome.version,
        changed: outcome.is_changed,
        release: outcome.release,
        services: outcome.services.into_values().flatten().collect(),
        routes: outcome.routes,
    }))
}

fn check_path(Path((app, name)): SecretPath) -> Result<(String, String), Problem> {
    check_name("app", &app, ProblemKind::AppNotFound)?;
    if !is_valid_name(&name) {
        // Do not quote the name, which may be a misplaced value.
        let detail = "a secret's name has up to 63 lowercase letters, digits and hyphens";
        return Err(Problem::new(ProblemKind::SecretNotFound, detail));
    }
    Ok((app, name))
}

/// Replaces the parser's errors, which may quote the body.
fn check_body(body: ValueBody) -> Result<(Option<SecretValue>, SecretNoteParams), Problem> {
    let JsonBody(body) = body.map_err(|problem| match problem.kind {
        ProblemKind::InvalidBody | ProblemKind::MalformedBody => body_problem(problem.kind),
        _ => problem,
    })?;
    Ok((body.value, SecretNoteParams { author: body.author, message: body.message }))
}

fn body_problem(kind: ProblemKind) -> Problem {
    Problem::new(
        kind,
        "expected a JSON object with `value` in base64, and optionally `author` and `message`",
    )
}
