//! The routes that manage and describe users' tokens.

use std::sync::Arc;

use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::routing::get;
use axum::{Extension, Router};
use synod_api::{AccessTokenBody, AccessTokenInfo, AccessTokenList, LoginInfo};
use synod_crypto::AccessToken;
use synod_peers::{Caller, Peers, UserRole};
use synod_rest::{Json, JsonBody, Problem, ProblemKind, path_problem, routes};
use synod_store::{Cluster, Consistency, Store};
use synod_sys::clock::now_ms;

use crate::tokens::{TokenRecord, TokenStore};

const NAME_LEN_MAX: usize = 64;
const TTL_MS_MAX: u64 = 100 * 366 * 86_400_000;

#[derive(Clone)]
pub(crate) struct AccessApi {
    tokens: TokenStore,
    peers: Peers,
}

routes! {
    #[cfg(feature = "schema")]
    AccessApi;
    "access" {
        /// List a cluster's access tokens
        list_access_tokens: get "/v1/access-tokens" => list;
        /// Create an access token
        ///
        /// Only this response contains the token.
        add_access_token: post "/v1/access-tokens" => add;
        /// Revoke an access token
        remove_access_token: delete "/v1/access-tokens/{name}" => remove;
    }
}

/// Returns the admin API's routes for access tokens.
pub fn access_routes(store: Arc<dyn Store>, peers: Peers) -> Router {
    routes().with_state(AccessApi { tokens: TokenStore::new(store), peers })
}

#[cfg(feature = "schema")]
#[must_use]
pub fn access_operations(
    schemas: &synod_rest::openapi::SchemaRegistry,
) -> Vec<synod_rest::openapi::ApiOperation<'_>> {
    operations(schemas)
}

/// Returns the route by which the command line checks its token and selects a server.
pub(crate) fn login_route(cluster: Arc<dyn Cluster>, peers: Peers) -> Router {
    Router::new().route("/v1/login", get(login)).with_state((cluster, peers))
}

async fn login(
    State((cluster, peers)): State<(Arc<dyn Cluster>, Peers)>,
    Extension(caller): Extension<Caller>,
) -> Result<Json<LoginInfo>, Problem> {
    let Caller::User { name, role } = caller else {
        return Err(Problem::new(ProblemKind::Forbidden, "only users log in"));
    };
    let has_leader = cluster.status().await.is_ok_and(|status| status.leader.is_some());
    let servers = server_addresses(&peers);
    Ok(Json(LoginInfo { name, role: role.as_str().to_owned(), servers, has_leader }))
}

async fn list(State(api): State<AccessApi>) -> Result<Json<AccessTokenList>, Problem> {
    let records = api.tokens.list(Consistency::Linearizable).await?;
    Ok(Json(AccessTokenList { tokens: records.into_iter().map(describe).collect() }))
}

async fn add(
    State(api): State<AccessApi>,
    JsonBody(AccessTokenBody { name, role, ttl_ms }): JsonBody<AccessTokenBody>,
) -> Result<Json<AccessTokenInfo>, Problem> {
    check_name(&name)?;
    if ttl_ms.is_some_and(|ttl| ttl > TTL_MS_MAX) {
        let detail = "the lifetime exceeds 100 years; omit it for a token that does not expire";
        return Err(Problem::new(ProblemKind::InvalidBody, detail));
    }
    let role = UserRole::parse(&role).ok_or_else(|| {
        let detail = format!("unknown role {role:?}; use viewer, operator or admin");
        Problem::new(ProblemKind::InvalidBody, detail)
    })?;
    let ca_digest = api.peers.identity().credentials.ca_digest();
    let token = AccessToken::create(ca_digest, server_addresses(&api.peers))
        .map_err(|error| Problem::new(ProblemKind::Internal, error.to_string()))?;
    let created_ms = now_ms();
    let expires_ms = ttl_ms.map(|ttl| created_ms + ttl);
    let record = TokenRecord { name, role, digest: token.digest(), created_ms, expires_ms };
    if !api.tokens.add(&record).await? {
        let name = record.name;
        let detail =
            format!("a token named {name} exists; `synod access remove {name}` revokes it");
        return Err(Problem::new(ProblemKind::AccessTokenExists, detail));
    }
    Ok(Json(AccessTokenInfo { token: Some(token.to_string()), ..describe(record) }))
}

async fn remove(
    State(api): State<AccessApi>,
    name: Result<Path<String>, PathRejection>,
) -> Result<Json<AccessTokenInfo>, Problem> {
    let Path(name) = name.map_err(path_problem)?;
    api.tokens.remove(&name).await?.map(describe).map(Json).ok_or_else(|| {
        let detail = format!("there is no token {name:?}; `synod access ls` lists them");
        Problem::new(ProblemKind::AccessTokenNotFound, detail)
    })
}

fn check_name(name: &str) -> Result<(), Problem> {
    if name.len() <= NAME_LEN_MAX
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.@".contains(&byte))
    {
        return Ok(());
    }
    let detail = format!(
        "invalid name {name:?}; use up to {NAME_LEN_MAX} letters, digits and `-_.@`, and start with \
         a letter or digit"
    );
    Err(Problem::new(ProblemKind::InvalidBody, detail))
}

fn describe(record: TokenRecord) -> AccessTokenInfo {
    let TokenRecord { name, role, created_ms, expires_ms, digest: _ } = record;
    AccessTokenInfo { name, role: role.as_str().to_owned(), created_ms, expires_ms, token: None }
}

fn server_addresses(peers: &Peers) -> Vec<String> {
    peers.directory().servers().iter().map(|server| server.address.api()).collect()
}
