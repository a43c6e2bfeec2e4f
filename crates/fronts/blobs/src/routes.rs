//! The routes for `synod up`, other servers and workers.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::routing::{get, post, put};
use axum::{Extension, Router};
use http::Method;
use synod_nodes::NodeRecord;
use synod_oci::Digest;
use synod_peers::Caller;
use synod_rest::{Json, JsonBody, Problem, ProblemKind};

use crate::server::BlobServer;
use crate::transfer::{blocking, file_body};

type ServerState = State<Arc<BlobServer>>;

impl BlobServer {
    pub fn routes(self: Arc<Self>) -> Router {
        Router::new()
            .route("/v1/blobs/replicate", post(replicate))
            .route("/v1/blobs/repair", post(repair))
            .route("/v1/blobs/{name}", put(upload))
            .route("/v1/local/blobs", get(list).post(copy))
            .route("/v1/local/blobs/{name}", get(read).post(read))
            .route("/v1/worker/blobs/{name}", get(read_own).post(read_own))
            .with_state(self)
    }
}

/// Returns the blobs that must be uploaded. If there are none, a majority of servers has them all.
async fn replicate(
    State(server): ServerState,
    JsonBody(names): JsonBody<Vec<Digest>>,
) -> Result<Json<Vec<Digest>>, Problem> {
    let missing = server.gather(names.clone()).await.map_err(problem)?;
    if missing.is_empty() {
        server.replicate(&names).await.map_err(problem)?;
    }
    Ok(Json(missing))
}

async fn repair(State(server): ServerState) -> Result<Json<()>, Problem> {
    server.repair().await.map(Json).map_err(problem)
}

async fn upload(
    State(server): ServerState,
    Path(name): Path<Digest>,
    body: Body,
) -> Result<Json<()>, Problem> {
    server.blobs.add(&name, body).await.map(Json).map_err(problem)
}

async fn list(State(server): ServerState) -> Result<Json<BTreeSet<Digest>>, Problem> {
    server.blobs.list().map(Json).map_err(problem)
}

/// Copies blobs from the calling server.
async fn copy(
    State(server): ServerState,
    caller: Option<Extension<Caller>>,
    JsonBody(names): JsonBody<Vec<Digest>>,
) -> Result<Json<()>, Problem> {
    let source = calling_node(caller)?;
    for name in &names {
        if !server.blobs.renew(name) {
            server.copy_from(&source, name).await.map_err(problem)?;
        }
    }
    Ok(Json(()))
}

/// Sends a blob. With `POST`, the caller reports that it has received a damaged one.
async fn read(
    State(server): ServerState,
    Path(name): Path<Digest>,
    method: Method,
) -> Result<Body, Problem> {
    if method == Method::POST {
        blocking(move || server.blobs.remove_if_damaged(&name)).await.map_err(problem)?;
        return Ok(Body::empty());
    }
    Ok(file_body(server.blobs.open(&name).map_err(problem)?, drop))
}

/// Like [`read`], but only for the blobs of the calling node's instances.
async fn read_own(
    State(server): ServerState,
    Path(name): Path<Digest>,
    caller: Option<Extension<Caller>>,
    method: Method,
) -> Result<Body, Problem> {
    let node = calling_node(caller)?.name;
    let jobs = server.grants.jobs(&node).await?;
    let roots = jobs.iter().flat_map(|job| job.spec.digests()).flat_map(str::parse).collect();
    let blobs = server.blobs.clone();
    if !blocking(move || blobs.reachable(roots)).await.map_err(problem)?.contains(&name) {
        let detail = format!("no instance on node {node} uses blob {}", name.short());
        return Err(Problem::new(ProblemKind::Forbidden, detail));
    }
    read(State(server), Path(name), method).await
}

fn calling_node(caller: Option<Extension<Caller>>) -> Result<NodeRecord, Problem> {
    match caller {
        Some(Extension(Caller::Node(node))) => Ok(node),
        _ => Err(Problem::new(ProblemKind::Forbidden, "only nodes can use this route")),
    }
}

#[expect(clippy::needless_pass_by_value, reason = "map_err gives it by value")]
fn problem(error: io::Error) -> Problem {
    match error.kind() {
        io::ErrorKind::InvalidData => Problem::new(ProblemKind::InvalidBody, error.to_string()),
        io::ErrorKind::NotFound => {
            Problem::new(ProblemKind::KeyNotFound, "it has no copy; `synod up` uploads one")
        }
        _ => Problem::new(ProblemKind::Busy, error.to_string()),
    }
}
