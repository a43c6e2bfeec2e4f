//! Serves certificates to nodes, and the status and rotation of the CA to users.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::routing::{get, post};
use axum::{Extension, Router};
use synod_admission::list_nodes;
use synod_base::ClusterId;
use synod_mesh_ca::{
    MeshAuthority, MeshCaError, MeshCaStatus, MeshNodeStatus, MeshTrust, NodeCertificates,
    REPORT_PATH, RequestingNode, RotationRequest, RotationStep, SIGN_PATH, STATUS_PATH,
    SignedCertificates, SigningRequests,
};
use synod_peers::Caller;
use synod_rest::{Json, JsonBody, Problem, ProblemKind};
use synod_store::Revision;
use tokio::time::{sleep, timeout};

use super::MeshSync;

/// Shorter than the timeout of a call between nodes.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest that a tunnel's handshake takes. One that began before a node confirmed a step still
/// uses the previous roots and certificates.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

type ServerState = State<(Arc<MeshSync>, MeshAuthority)>;

impl MeshSync {
    pub(in crate::gateway_credentials) fn routes(self: &Arc<Self>) -> Router {
        let routes = Router::new().route(REPORT_PATH, get(report)).with_state(Arc::clone(self));
        let Some(authority) = self.authority.clone() else { return routes };
        Router::new()
            .route(SIGN_PATH, post(sign))
            .route(STATUS_PATH, get(status).post(rotate))
            .with_state((Arc::clone(self), authority))
            .merge(routes)
    }

    /// Returns the node's certificates, with an error unless its data planes use them.
    async fn applied_certificates(&self) -> NodeCertificates {
        // The cluster has a CA, although it may have no meshed app any more.
        self.start.notify_one();
        let mut reports = self.report.subscribe();
        let applied = async {
            let report = reports.wait_for(Option::is_some).await.ok()?.clone();
            self.publication.wait_until_applied().await.then_some(report)?
        };
        timeout(REPORT_TIMEOUT, applied).await.ok().flatten().unwrap_or_else(|| NodeCertificates {
            error: Some("its data plane has not confirmed its certificates".to_owned()),
            ..self.report.borrow().clone().unwrap_or_default()
        })
    }

    /// Lists the nodes after `trust` was read. A node that joins later starts with that step or a
    /// later one.
    async fn status(&self, trust: &MeshTrust, revision: Revision) -> Result<MeshCaStatus, Problem> {
        let nodes = list_nodes(&*self.store).await;
        let mut others =
            nodes.map_err(|error| Problem::new(ProblemKind::Busy, error.to_string()))?;
        others.retain(|node| node.name != self.peers.name());
        let (own, others) =
            tokio::join!(self.applied_certificates(), self.peers.fan_out(&others, REPORT_PATH));
        let mut reports = others.responses;
        reports.insert(self.peers.name().to_owned(), own);
        for (name, error) in others.failures {
            let error = Some(error.to_string());
            reports.insert(name, NodeCertificates { error, ..NodeCertificates::default() });
        }
        let nodes = reports.into_iter().map(|(name, report)| MeshNodeStatus {
            name,
            problem: trust.unconfirmed_reason(&report),
            identities: report.identities,
        });
        Ok(MeshCaStatus {
            trust_domain: Some(format!("{}.synod", ClusterId::new(trust.cluster))),
            step: trust.step,
            revision: revision.get(),
            signer: Some(trust.signer().id.clone()),
            roots: trust.roots.clone(),
            nodes: nodes.collect(),
        })
    }
}

async fn report(State(sync): State<Arc<MeshSync>>) -> Json<NodeCertificates> {
    Json(sync.applied_certificates().await)
}

async fn sign(
    State((_, authority)): ServerState,
    caller: Option<Extension<Caller>>,
    JsonBody(requests): JsonBody<SigningRequests>,
) -> Result<Json<SignedCertificates>, Problem> {
    let Some(Extension(Caller::Node(node))) = caller else {
        return Err(Problem::new(ProblemKind::Forbidden, "only nodes get the mesh's certificates"));
    };
    let node = RequestingNode { name: &node.name, id: &node.id, role: node.role };
    authority.sign(node, &requests).await.map(Json).map_err(problem)
}

async fn status(State((sync, authority)): ServerState) -> Result<Json<MeshCaStatus>, Problem> {
    match authority.trust().await.map_err(problem)? {
        Some((trust, revision)) => sync.status(&trust, revision).await.map(Json),
        None => Ok(Json(MeshCaStatus::default())),
    }
}

async fn rotate(
    state: ServerState,
    JsonBody(request): JsonBody<RotationRequest>,
) -> Result<Json<MeshCaStatus>, Problem> {
    let State((sync, authority)) = &state;
    let current = authority.trust().await.and_then(|found| found.ok_or(MeshCaError::NoCa));
    let (trust, revision) = current.map_err(problem)?;
    if revision.get() != request.revision {
        return status(state).await;
    }
    if trust.step != RotationStep::Idle {
        let status = sync.status(&trust, revision).await?;
        if status.unconfirmed(&request.skip).next().is_some() {
            return Ok(Json(status));
        }
    }
    if matches!(trust.step, RotationStep::Trust | RotationStep::Reissue) {
        sleep(HANDSHAKE_TIMEOUT).await;
    }
    authority.advance(&trust, revision).await.map_err(problem)?;
    tracing::info!(step = ?trust.step, skipped = ?request.skip, "a step of the mesh's CA has ended");
    status(state).await
}

fn problem(error: MeshCaError) -> Problem {
    let kind = match error {
        MeshCaError::Corrupt(_) => ProblemKind::UnreadableValue,
        MeshCaError::Crypto(_) => ProblemKind::Internal,
        MeshCaError::InvalidRequest(_) => ProblemKind::InvalidBody,
        // A node tries another server after this status.
        MeshCaError::KeyMissing(_) => ProblemKind::Busy,
        MeshCaError::NoCa => ProblemKind::CertificateNotFound,
        MeshCaError::Secret(error) => return error.into(),
        MeshCaError::Store(error) => return error.into(),
    };
    Problem::new(kind, error.to_string())
}
