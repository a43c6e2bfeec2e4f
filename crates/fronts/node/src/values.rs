//! Gives a worker the `env` tables, configurations and secrets of its own instances.

mod client;

use axum::extract::{Path, State};
use axum::routing::get;
use axum::{Extension, Router};
use synod_agent::EnvTable;
use synod_document::ConfigContent;
use synod_jobs::format::{HasRepr, ReprOf};
use synod_peers::Caller;
use synod_placement::{ConfigBinding, Job};
use synod_rest::{Json, Problem, ProblemKind};

use crate::ServerDeps;
pub use client::WorkerValues;

pub(crate) fn routes(server: ServerDeps) -> Router {
    Router::new()
        .route("/v1/worker/env/{app}/{service}/{version}", get(env))
        .route("/v1/worker/configs/{app}/{name}/{version}", get(config))
        .route("/v1/worker/secrets/{app}/{name}/{version}", get(secret))
        .with_state(server)
}

async fn env(
    State(server): State<ServerDeps>,
    Extension(caller): Extension<Caller>,
    Path((app, service, version)): Path<(String, String, String)>,
) -> Result<Json<ReprOf<EnvTable>>, Problem> {
    let matches = |job: &Job| job.app == app && job.spec.name == service && job.version == version;
    Ok(Json(own_job(&server, &caller, &matches).await?.spec.env.to_repr()))
}

async fn config(
    State(server): State<ServerDeps>,
    Extension(caller): Extension<Caller>,
    Path((app, name, version)): Path<(String, String, u64)>,
) -> Result<Json<ConfigContent>, Problem> {
    let wanted = ConfigBinding { app, name, version };
    let uses = |job: &Job| job.bindings.configs.values().any(|binding| *binding == wanted);
    own_job(&server, &caller, &uses).await?;
    Ok(Json(server.deployer.configs().get(&wanted.app, &wanted.name, Some(version)).await?.content))
}

async fn secret(
    State(server): State<ServerDeps>,
    Extension(caller): Extension<Caller>,
    Path((app, name, version)): Path<(String, String, u64)>,
) -> Result<Vec<u8>, Problem> {
    let uses = |job: &Job| {
        let binding = job.bindings.secrets.get(&name).filter(|_| job.app == app);
        binding.is_some_and(|bound| bound.version == version || bound.previous == Some(version))
    };
    own_job(&server, &caller, &uses).await?;
    Ok(server.deployer.secrets().reveal(&app, &name, version).await?.as_bytes().to_vec())
}

/// Returns a matching job that has an instance on the calling node.
async fn own_job(
    server: &ServerDeps,
    caller: &Caller,
    matches: &(dyn Fn(&Job) -> bool + Sync),
) -> Result<Job, Problem> {
    let refused =
        || Problem::new(ProblemKind::Forbidden, "no instance on this node uses that version");
    let Caller::Node(node) = caller else { return Err(refused()) };
    server.grants.jobs(&node.name).await?.into_iter().find(matches).ok_or_else(refused)
}
