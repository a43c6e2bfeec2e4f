//! Cluster routes: membership and member status.
//!
//! They need neither apps nor a gateway, so a store-only member can serve them alone.

mod health_check;
pub(crate) mod revision;
mod watchers;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{FromRequestParts, Path, State};
use axum::response::Response;
use http::request::Parts;
use http::{Request, StatusCode};
use hyper::body::Incoming;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use synod_api::{
    ClusterHealth, ClusterMember, InvitationResponse, LeaderResponse, LeaderTransfer,
    MemberAddition, MemberList, MemberParams, MemberStatus, MemberUpdate, SlowWriteTiming,
};
use synod_rest::{
    AccessPolicy, Json, JsonBody, Problem, ProblemKind, QueryParams, backup_response, guarded,
    routes,
};
use synod_serve::OriginGuard;
use synod_store::{
    BoxFuture, Cluster, Consistency, KeyspaceId, MemberId, MemberMetrics, NewMember, Store,
};
use synod_sys::clock::unix_time;

use revision::ClientKeyspace;

/// The lifetime of a join token: long enough to start a machine.
const JOIN_TOKEN_TTL: Duration = Duration::from_secs(3600);

/// Asks a member in another process for the health of all members.
pub type HealthCheckFn = Arc<dyn Fn() -> BoxFuture<'static, Option<ClusterHealth>> + Send + Sync>;

/// The cluster routes of the admin API. Clones share state.
#[derive(Clone)]
pub struct ClusterApi {
    cluster: Arc<dyn Cluster>,
    version: Arc<str>,
    client_keyspace: Option<ClientKeyspace>,
    health_check: Option<HealthCheckFn>,
}

impl ClusterApi {
    /// Creates the API for a member that runs release `version`.
    #[must_use]
    pub fn new(cluster: Arc<dyn Cluster>, version: &str) -> Self {
        Self { cluster, version: version.into(), client_keyspace: None, health_check: None }
    }

    #[must_use]
    pub fn with_health_check(self, health_check: Option<HealthCheckFn>) -> Self {
        Self { health_check, ..self }
    }

    /// Adds the route that skips revisions of `keyspace`, the keyspace that clients use.
    #[must_use]
    pub fn with_client_keyspace(self, store: Arc<dyn Store>, keyspace: KeyspaceId) -> Self {
        Self { client_keyspace: Some(ClientKeyspace { store, keyspace }), ..self }
    }

    /// Returns a request handler to embed in another front. It accepts requests whose `Host` is one
    /// of `hosts` or this machine.
    pub fn service(
        &self,
        hosts: &[String],
    ) -> impl Fn(Request<Incoming>) -> BoxFuture<'static, Response> + Clone + use<> {
        let router = self.router(AccessPolicy { guard: OriginGuard::new(hosts), token: None });
        let service = TowerToHyperService::new(router);
        move |request| {
            let response = service.call(request);
            Box::pin(async { response.await.unwrap_or_else(|never| match never {}) })
        }
    }

    /// Returns whether a member serves a GET of this path while it still waits for a leader.
    #[must_use]
    pub fn is_diagnostic_path(path: &str) -> bool {
        matches!(path, "/v1/checkup" | "/v1/members" | "/v1/status")
    }

    pub(crate) fn router(&self, policy: AccessPolicy) -> Router {
        guarded(self.routes(), policy)
    }

    pub(crate) fn cluster(&self) -> &dyn Cluster {
        &*self.cluster
    }

    pub(crate) fn routes(&self) -> Router {
        let revision_routes =
            self.client_keyspace.as_ref().map(ClientKeyspace::routes).unwrap_or_default();
        routes().with_state(self.clone()).merge(revision_routes)
    }
}

routes! {
    #[cfg(test)]
    ClusterApi;
    "cluster" {
        /// Show this member's status
        show_status: get "/v1/status" => status;
        /// Check the health of all members
        show_checkup: get "/v1/checkup" => health_check::show;
        /// List the members
        list_members: get "/v1/members" => list;
        /// Add a member
        add_member: post "/v1/members" => add, status(201);
        /// Change a member's peer URLs
        update_member: put "/v1/members/{member}" => update;
        /// Remove a member
        remove_member: delete "/v1/members/{member}" => remove;
        /// Share the certificate authority with a member
        share_authority: post "/v1/members/{member}/authority" => share_authority;
        /// Promote a learner to a voter
        promote_member: post "/v1/members/{member}/promote" => promote;
        /// List the keys that are watched on this member
        list_watchers: get "/v1/watchers" => watchers::list;
        /// Transfer leadership
        transfer_leadership: post "/v1/leader" => transfer;
        /// Create a token with which one member can join
        create_invitation: post "/v1/invitations" => invite, status(201);
        /// Download a backup of the store
        download_snapshot: get "/v1/snapshot" => snapshot, binary();
    }
}

async fn status(State(api): State<ClusterApi>) -> Result<Json<MemberStatus>, Problem> {
    let status = api.cluster.status().await?;
    let metrics = api.cluster.metrics();
    let now = unix_time();
    Ok(Json(MemberStatus {
        version: api.version.to_string(),
        consensus: api.cluster.runs_pbft().then(|| "pbft".into()),
        cluster_id: status.cluster.to_string(),
        id: status.id.to_string(),
        leader: status.leader.map(|leader| leader.to_string()),
        term: status.term.get(),
        committed: status.committed.get(),
        applied: status.applied.get(),
        digest: status.digest.to_string(),
        is_learner: status.is_learner,
        feature_level: status.feature_level,
        clock_ms: u64::try_from(now.as_millis()).unwrap_or(u64::MAX),
        missing: metrics.as_ref().map(|MemberMetrics { peers, .. }| {
            let missing = peers.iter().filter(|peer| !peer.is_connected);
            missing.map(|peer| peer.member.to_string()).collect()
        }),
        duplicated: metrics
            .iter()
            .flat_map(|metrics| &metrics.peers)
            .filter(|peer| peer.is_seen_twice)
            .map(|peer| peer.member.to_string())
            .collect(),
        slow_writes: metrics
            .map(|metrics| metrics.slow_writes.into_iter().map(SlowWriteTiming::from).collect())
            .unwrap_or_default(),
    }))
}

async fn list(
    State(api): State<ClusterApi>,
    QueryParams(params): QueryParams<MemberParams>,
) -> Result<Json<MemberList>, Problem> {
    let consistency =
        if params.local { Consistency::Serializable } else { Consistency::Linearizable };
    let members = api.cluster.members(consistency).await?;
    Ok(Json(MemberList { members: members.into_iter().map(ClusterMember::from).collect() }))
}

async fn add(
    State(api): State<ClusterApi>,
    JsonBody(MemberAddition { peer_urls, learner }): JsonBody<MemberAddition>,
) -> Result<(StatusCode, Json<ClusterMember>), Problem> {
    let added = api.cluster.add_member(NewMember { peer_urls, is_learner: learner }).await?;
    Ok((StatusCode::CREATED, Json(added.into())))
}

async fn remove(
    State(api): State<ClusterApi>,
    MemberIdPath(id): MemberIdPath,
) -> Result<StatusCode, Problem> {
    api.cluster.remove_member(id).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn update(
    State(api): State<ClusterApi>,
    MemberIdPath(id): MemberIdPath,
    JsonBody(MemberUpdate { peer_urls }): JsonBody<MemberUpdate>,
) -> Result<StatusCode, Problem> {
    api.cluster.update_member(id, peer_urls).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn promote(
    State(api): State<ClusterApi>,
    MemberIdPath(id): MemberIdPath,
) -> Result<StatusCode, Problem> {
    api.cluster.promote_member(id).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn transfer(
    State(api): State<ClusterApi>,
    JsonBody(LeaderTransfer { to }): JsonBody<LeaderTransfer>,
) -> Result<Json<LeaderResponse>, Problem> {
    let to = to.as_deref().map(member_id).transpose()?;
    let leader = api.cluster.transfer_leadership(to).await?;
    Ok(Json(LeaderResponse { leader: leader.to_string() }))
}

async fn invite(
    State(api): State<ClusterApi>,
) -> Result<(StatusCode, Json<InvitationResponse>), Problem> {
    let token = api.cluster.invite(JOIN_TOKEN_TTL).await?;
    Ok((StatusCode::CREATED, Json(InvitationResponse { token, seconds: JOIN_TOKEN_TTL.as_secs() })))
}

async fn share_authority(
    State(api): State<ClusterApi>,
    MemberIdPath(id): MemberIdPath,
) -> Result<StatusCode, Problem> {
    api.cluster.share_authority(id).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn snapshot(State(api): State<ClusterApi>) -> Result<Response, Problem> {
    backup_response(api.cluster).await
}

/// Extracts the member id from the path.
struct MemberIdPath(MemberId);

#[cfg(test)]
impl synod_rest::openapi::OperationPart for MemberIdPath {}

impl<S: Send + Sync> FromRequestParts<S> for MemberIdPath {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let path = Path::<String>::from_request_parts(parts, state).await;
        let Path(id) =
            path.map_err(|error| Problem::new(ProblemKind::EndpointNotFound, error.body_text()))?;
        member_id(&id).map(Self)
    }
}

fn member_id(text: &str) -> Result<MemberId, Problem> {
    let id = u64::from_str_radix(text, 16).map_err(|_| {
        let detail = format!("there is no member {text:?}: an id is a hexadecimal number");
        Problem::new(ProblemKind::MemberNotFound, detail)
    })?;
    Ok(MemberId::new(id))
}
