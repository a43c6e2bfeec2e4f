//! The API on the socket of a daemon without control components. It serves `synod daemon`, and
//! explains why other commands do not work.

use std::sync::Arc;

use anyhow::Result;
use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::{any, get, post};
use serde::Serialize;
use synod_api::{DaemonHealth, ShutdownParams, ShutdownResponse, VersionResponse};
use synod_datadir::DataDir;
use synod_rest::{AccessPolicy, Json, LocalFront, Problem, ProblemKind, QueryParams, guarded};
use synod_serve::{ConnectionLimit, FrontListener, FrontServer, OriginGuard};
use synod_task::Tasks;
use tokio::sync::Notify;

#[derive(Clone)]
pub(crate) struct WorkerApi {
    health: Arc<dyn Fn() -> DaemonHealth + Send + Sync>,
    state: NodeState,
    shutdown: Arc<Notify>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeState {
    Removed,
    Waiting,
    Working,
}

impl NodeState {
    /// Explains why the rest of the admin API is unavailable.
    pub(crate) fn explanation(self) -> &'static str {
        match self {
            Self::Removed => {
                "this node was removed from its cluster, so it stops its instances and keeps their \
                 data; run `synod cluster leave` before you use or join it again"
            }
            Self::Waiting => {
                "this node is waiting for a quorum of its cluster's servers, and leaves running \
                 instances alone; daemon.log in the data directory has the last error"
            }
            Self::Working => {
                "this machine is a worker; run the command on a server, or with `--context` after \
                 `synod login`"
            }
        }
    }
}

#[derive(Serialize)]
struct NodeHealth {
    #[serde(flatten)]
    health: DaemonHealth,
    /// The reason that the daemon runs no components.
    #[serde(skip_serializing_if = "Option::is_none")]
    standby: Option<&'static str>,
}

impl WorkerApi {
    pub(crate) fn new(
        state: NodeState,
        health: Arc<dyn Fn() -> DaemonHealth + Send + Sync>,
    ) -> Self {
        Self { health, state, shutdown: Arc::default() }
    }

    /// Binds the daemon's socket for this API and `extra_routes`.
    pub(crate) fn server(
        &self,
        data_dir: &DataDir,
        extra_routes: Router,
        tasks: &Tasks,
    ) -> Result<FrontServer> {
        let routes = Router::new()
            .route("/v1/health", get(health))
            .route("/v1/version", get(version))
            .route("/v1/shutdown", post(shutdown))
            .route("/{*path}", any(refuse))
            .with_state(self.clone())
            .merge(extra_routes);
        let policy = AccessPolicy { guard: OriginGuard::for_unix_socket(), token: None };
        let front = LocalFront::new(guarded(routes, policy), tasks.clone());
        let limit = ConnectionLimit::new(synod_http::CONNECTIONS_MAX);
        Ok(FrontServer::new("api", [FrontListener::unix(&data_dir.socket())?], &limit, front))
    }

    /// Cancel safe.
    pub(crate) async fn shutdown_requested(&self) {
        self.shutdown.notified().await;
    }
}

async fn health(State(api): State<WorkerApi>) -> Json<NodeHealth> {
    let standby = (api.state != NodeState::Working).then(|| api.state.explanation());
    Json(NodeHealth { health: (api.health)(), standby })
}

async fn version(State(api): State<WorkerApi>) -> Json<VersionResponse> {
    Json(VersionResponse { version: (api.health)().info.version })
}

async fn shutdown(
    State(api): State<WorkerApi>,
    QueryParams(query): QueryParams<ShutdownParams>,
) -> (StatusCode, Json<ShutdownResponse>) {
    let stopping = !query.if_idle;
    if stopping {
        tracing::info!("shutdown requested");
        api.shutdown.notify_one();
    }
    (StatusCode::ACCEPTED, Json(ShutdownResponse { stopping }))
}

async fn refuse(State(api): State<WorkerApi>) -> Problem {
    let kind = match api.state {
        NodeState::Removed | NodeState::Working => ProblemKind::Unsupported,
        NodeState::Waiting => ProblemKind::StoreUnreachable,
    };
    Problem::new(kind, api.state.explanation())
}
