//! The cluster behind the store: its members, and how the one that is asked stands.
//!
//! This part needs neither apps nor a gateway, so a member that serves nothing else serves it alone.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::Router;
use axum::extract::{DefaultBodyLimit, FromRequestParts, Path, State};
use axum::middleware::from_fn_with_state;
use axum::response::Response;
use http::request::Parts;
use http::{Request, StatusCode};
use hyper::body::Incoming;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use serde::{Deserialize, Serialize};
use synod_serve::Guard;
use synod_store::{
    BoxFuture, Cluster, Consistency, KeyspaceId, Measured, MemberId, MemberInfo, NewMember, Store,
};

use crate::api::{no_such_endpoint, no_such_method};
use crate::backup;
use crate::extract::{BODY_BYTES_MAX, Body, Params};
use crate::guard::{self, Terms};
use crate::json::Json;
use crate::problem::{Kind, Problem};
use crate::revision::Shown;
use crate::routes::routes;
use crate::{checkup, watchers};

/// How long a join token is good: long enough to start a machine.
const INVITED_FOR: Duration = Duration::from_secs(3600);

/// The cluster's part of the API. Clones are the same.
#[derive(Clone)]
pub struct ClusterApi {
    cluster: Arc<dyn Cluster>,
    version: Arc<str>,
    shown: Option<Shown>,
}

/// A member, as others know it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Member {
    /// Its id, in hexadecimal.
    pub id: String,
    /// Its name; empty until it was started for the first time.
    pub name: String,
    /// Where other members reach it.
    pub peer_urls: Vec<String>,
    /// Where clients reach it.
    pub client_urls: Vec<String>,
    /// Whether it has no vote.
    pub is_learner: bool,
}

/// How the member that was asked stands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "MemberStatus"))]
pub struct Status {
    /// The release that it runs.
    pub version: String,
    /// `pbft` on a member of a PBFT store, whose word alone proves nothing. Absent under Raft.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consensus: Option<String>,
    /// The cluster, in hexadecimal.
    pub cluster_id: String,
    /// The member.
    pub id: String,
    /// Whom it takes for the leader.
    pub leader: Option<String>,
    /// Its term.
    pub term: u64,
    /// The last log entry that it knows to be committed.
    pub committed: u64,
    /// The last log entry applied.
    pub applied: u64,
    /// The digest of the state there: equal on all members that have applied the same.
    pub digest: String,
    /// Whether it has no vote.
    pub is_learner: bool,
    /// The cluster's feature level: what its members may be asked for.
    pub feature_level: u32,
    /// Its clock, in milliseconds since the Unix epoch.
    pub clock_ms: u64,
    /// The members that it has no connection to. Only a member itself can tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing: Option<Vec<String>>,
    /// The members that it saw run twice within the last ten minutes, as on a cloned machine.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub twice: Vec<String>,
    /// The newest slow writes that it was asked for, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub slow_writes: Vec<SlowWrite>,
}

impl Status {
    #[must_use]
    pub fn is_pbft(&self) -> bool {
        self.consensus.as_deref() == Some("pbft")
    }
}

/// A write to the store that took long.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SlowWrite {
    /// When it was answered, in microseconds since the Unix epoch.
    pub ended_us: u64,
    /// How long it waited for its turn, because the member or the disk was busy.
    pub turn_us: u64,
    /// How long for the disk.
    pub disk_us: u64,
    /// How long for other members.
    pub members_us: u64,
}

impl From<synod_store::SlowWrite> for SlowWrite {
    fn from(write: synod_store::SlowWrite) -> Self {
        let us = |duration: Duration| u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        Self {
            ended_us: us(write.ended),
            turn_us: us(write.turn),
            disk_us: us(write.disk),
            members_us: us(write.members),
        }
    }
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct Members {
    members: Vec<Member>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct Listing {
    /// Answered from the state of the member that is asked, also where there is no quorum.
    #[serde(default)]
    local: bool,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "NewMember"))]
#[serde(deny_unknown_fields)]
struct Addition {
    peer_urls: Vec<String>,
    /// To stay without a vote.
    #[serde(default)]
    learner: bool,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "MemberUpdate"))]
#[serde(deny_unknown_fields)]
struct Update {
    peer_urls: Vec<String>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "LeaderTransfer"))]
#[serde(deny_unknown_fields)]
struct Transfer {
    /// To whom; without it the voter that is closest behind.
    #[serde(default)]
    to: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct Invitation {
    token: String,
    /// How long it is good.
    seconds: u64,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct Leader {
    leader: String,
}

impl Member {
    /// Its name, or what else tells people which one it is.
    #[must_use]
    pub fn called(&self) -> &str {
        let first_url = self.peer_urls.first().unwrap_or(&self.id);
        if self.name.is_empty() { first_url } else { &self.name }
    }
}

impl From<MemberInfo> for Member {
    fn from(info: MemberInfo) -> Self {
        let MemberInfo { id, name, peer_urls, client_urls, is_learner } = info;
        Self { id: id.to_string(), name, peer_urls, client_urls, is_learner }
    }
}

impl ClusterApi {
    /// The API of a cluster's member, which runs the release `version`.
    #[must_use]
    pub fn new(cluster: Arc<dyn Cluster>, version: &str) -> Self {
        Self { cluster, version: version.into(), shown: None }
    }

    /// The same API, which also moves the revisions of `keyspace` on, the one that clients see.
    #[must_use]
    pub fn showing(self, store: Arc<dyn Store>, keyspace: KeyspaceId) -> Self {
        Self { shown: Some(Shown { store, keyspace }), ..self }
    }

    /// What answers a request, for a front that serves other things too. It takes requests that name
    /// one of `hosts`, or this machine.
    pub fn service(
        &self,
        hosts: &[String],
    ) -> impl Fn(Request<Incoming>) -> BoxFuture<'static, Response> + Clone + use<> {
        let router = self.router(Terms { guard: Guard::new(hosts), token: None });
        let service = TowerToHyperService::new(router);
        move |request| {
            let answer = service.call(request);
            Box::pin(async { answer.await.unwrap_or_else(|never| match never {}) })
        }
    }

    pub(crate) fn router(&self, terms: Terms) -> Router {
        self.routes::<()>()
            .fallback(no_such_endpoint)
            .method_not_allowed_fallback(no_such_method)
            .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
            .layer(from_fn_with_state(terms, guard::check))
    }

    pub(crate) fn cluster(&self) -> &dyn Cluster {
        &*self.cluster
    }

    pub(crate) fn routes<S: Clone + Send + Sync + 'static>(&self) -> Router<S> {
        let shown = self.shown.as_ref().map(Shown::routes).unwrap_or_default();
        routes().with_state(self.clone()).merge(shown)
    }
}

routes! {
    ClusterApi;
    "cluster" {
        /// Show the status of the member that answers
        show_status: get "/v1/status" => status;
        /// Ask all members how they stand
        show_checkup: get "/v1/checkup" => checkup::show;
        /// List the members
        list_members: get "/v1/members" => list;
        /// Add a member
        add_member: post "/v1/members" => add, status(201);
        /// Change a member's peer URLs
        update_member: put "/v1/members/{member}" => update;
        /// Remove a member
        remove_member: delete "/v1/members/{member}" => remove;
        /// Hand the authority that signs certificates to a member
        share_authority: post "/v1/members/{member}/authority" => share_authority;
        /// Promote a learner to a voter
        promote_member: post "/v1/members/{member}/promote" => promote;
        /// List the keys that are watched on the member that answers
        list_watchers: get "/v1/watchers" => watchers::list;
        /// Transfer leadership
        transfer_leadership: post "/v1/leader" => transfer;
        /// Create a token with which one member can join
        create_invitation: post "/v1/invitations" => invite, status(201);
        /// Download a backup of the store
        download_snapshot: get "/v1/snapshot" => snapshot, binary();
    }
}

async fn status(State(api): State<ClusterApi>) -> Result<Json<Status>, Problem> {
    let status = api.cluster.status().await?;
    let measured = api.cluster.measured();
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Ok(Json(Status {
        version: api.version.to_string(),
        consensus: api.cluster.party().map(|_| "pbft".into()),
        cluster_id: status.cluster.to_string(),
        id: status.id.to_string(),
        leader: status.leader.map(|leader| leader.to_string()),
        term: status.term.get(),
        committed: status.committed.get(),
        applied: status.applied.get(),
        digest: status.digest.to_string(),
        is_learner: status.is_learner,
        feature_level: status.feature_level,
        clock_ms: u64::try_from(since.as_millis()).unwrap_or(u64::MAX),
        missing: measured.as_ref().map(|Measured { peers, .. }| {
            let missing = peers.iter().filter(|peer| !peer.is_connected);
            missing.map(|peer| peer.member.to_string()).collect()
        }),
        twice: measured
            .iter()
            .flat_map(|measured| &measured.peers)
            .filter(|peer| peer.is_seen_twice)
            .map(|peer| peer.member.to_string())
            .collect(),
        slow_writes: measured
            .map(|measured| measured.slow_writes.into_iter().map(SlowWrite::from).collect())
            .unwrap_or_default(),
    }))
}

async fn list(
    State(api): State<ClusterApi>,
    Params(listing): Params<Listing>,
) -> Result<Json<Members>, Problem> {
    let consistency =
        if listing.local { Consistency::Serializable } else { Consistency::Linearizable };
    let members = api.cluster.members(consistency).await?;
    Ok(Json(Members { members: members.into_iter().map(Member::from).collect() }))
}

async fn add(
    State(api): State<ClusterApi>,
    Body(Addition { peer_urls, learner }): Body<Addition>,
) -> Result<(StatusCode, Json<Member>), Problem> {
    let added = api.cluster.add_member(NewMember { peer_urls, is_learner: learner }).await?;
    Ok((StatusCode::CREATED, Json(added.into())))
}

async fn remove(State(api): State<ClusterApi>, Id(id): Id) -> Result<StatusCode, Problem> {
    api.cluster.remove_member(id).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn update(
    State(api): State<ClusterApi>,
    Id(id): Id,
    Body(Update { peer_urls }): Body<Update>,
) -> Result<StatusCode, Problem> {
    api.cluster.update_member(id, peer_urls).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn promote(State(api): State<ClusterApi>, Id(id): Id) -> Result<StatusCode, Problem> {
    api.cluster.promote_member(id).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn transfer(
    State(api): State<ClusterApi>,
    Body(Transfer { to }): Body<Transfer>,
) -> Result<Json<Leader>, Problem> {
    let to = to.as_deref().map(member_id).transpose()?;
    let leader = api.cluster.transfer_leadership(to).await?;
    Ok(Json(Leader { leader: leader.to_string() }))
}

async fn invite(State(api): State<ClusterApi>) -> Result<(StatusCode, Json<Invitation>), Problem> {
    let token = api.cluster.invite(INVITED_FOR).await?;
    Ok((StatusCode::CREATED, Json(Invitation { token, seconds: INVITED_FOR.as_secs() })))
}

async fn share_authority(State(api): State<ClusterApi>, Id(id): Id) -> Result<StatusCode, Problem> {
    api.cluster.share_authority(id).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn snapshot(State(api): State<ClusterApi>) -> Result<Response, Problem> {
    backup::answer(api.cluster).await
}

/// The member of the path.
struct Id(MemberId);

#[cfg(test)]
impl crate::openapi::Part for Id {}

impl<S: Send + Sync> FromRequestParts<S> for Id {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let path = Path::<String>::from_request_parts(parts, state).await;
        let Path(id) =
            path.map_err(|error| Problem::new(Kind::EndpointNotFound, error.body_text()))?;
        member_id(&id).map(Self)
    }
}

fn member_id(text: &str) -> Result<MemberId, Problem> {
    let id = u64::from_str_radix(text, 16).map_err(|_| {
        let detail = format!("there is no member {text:?}: an id is a hexadecimal number");
        Problem::new(Kind::MemberNotFound, detail)
    })?;
    Ok(MemberId::new(id))
}
