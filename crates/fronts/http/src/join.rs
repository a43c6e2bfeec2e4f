//! The routes with which machines join a cluster.

use std::path::Path;

use axum::Router;
use axum::extract::State;
use axum::routing::post;
use synod_admission::{
    AdmissionError, JOIN_PATH, NodeAdmission, NodeJoinRequest, NodeJoinResponse, NodeToken,
    ROOT_KEYS_PATH,
};
use synod_api::{JoinTokenBody, JoinTokenResponse};
use synod_nodes::NodeRole;
use synod_rest::{Json, JsonBody, Problem, ProblemKind};
use synod_secrets::{ROOT_KEY_FILE, RootKeys};
use synod_store::ClusterChangeError;
use synod_sys::clock::now_ms;

use crate::api::AdminApi;

/// Returns a server's routes for joining machines and for the other servers.
pub fn admission_routes(admission: NodeAdmission) -> Router {
    Router::new()
        .route(JOIN_PATH, post(join))
        .route(ROOT_KEYS_PATH, post(add_root_keys))
        .with_state(admission)
}

pub(crate) async fn create_token(
    State(api): State<AdminApi>,
    JsonBody(body): JsonBody<JoinTokenBody>,
) -> Result<Json<JoinTokenResponse>, Problem> {
    let role = if body.server { NodeRole::Server } else { NodeRole::Worker };
    let (deployer, expires_ms) = (api.deployer(), now_ms().saturating_add(body.ttl_ms));
    let token = NodeToken::create(deployer.control(), deployer.secrets(), role, expires_ms).await;
    Ok(Json(JoinTokenResponse { token: token.map_err(problem)?.to_string(), expires_ms }))
}

async fn join(
    State(admission): State<NodeAdmission>,
    JsonBody(request): JsonBody<NodeJoinRequest>,
) -> Result<Json<NodeJoinResponse>, Problem> {
    admission.admit(request).await.map(Json).map_err(problem)
}

async fn add_root_keys(
    State(admission): State<NodeAdmission>,
    JsonBody(text): JsonBody<String>,
) -> Result<(), Problem> {
    let keys = RootKeys::read(&mut text.as_bytes(), Path::new(ROOT_KEY_FILE))?;
    Ok(admission.secrets.add_root_keys(keys).await?)
}

fn problem(error: AdmissionError) -> Problem {
    let kind = match error {
        AdmissionError::Member(ClusterChangeError::TooManyLearners(_)) => {
            let detail = "another server is still joining; if its join has failed, remove it with \
                          `synod node remove`, or its learner with `synod member remove`";
            return Problem::new(ProblemKind::Busy, detail);
        }
        AdmissionError::Member(error) => return error.into(),
        AdmissionError::Secret(error) => return error.into(),
        AdmissionError::Store(error) => return error.into(),
        AdmissionError::Conflict(_) => ProblemKind::MemberConflict,
        AdmissionError::Corrupt(_) | AdmissionError::Crypto(_) => ProblemKind::Internal,
        AdmissionError::Invalid(_) => ProblemKind::InvalidBody,
        AdmissionError::NoCluster => ProblemKind::Unsupported,
        AdmissionError::UnknownToken => ProblemKind::Unauthorized,
    };
    Problem::new(kind, error.to_string())
}
