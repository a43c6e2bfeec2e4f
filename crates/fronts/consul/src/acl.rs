//! `/v1/acl`: tokens and policies.

mod policy;
mod token;

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use http::StatusCode;
use serde::Serialize;
use serde_json::Value;
use synod_consul_acl::{AclChange, AclError, AclState, Stored};
use synod_consul_policy::{Access, Resource};

use crate::blocking::BlockingQuery;
use crate::error::ConsulError;
use crate::request::ConsulRequest;
use crate::response::ConsulResponse;
use crate::state::ConsulState;

pub(crate) async fn handle(
    state: &ConsulState,
    request: &ConsulRequest,
) -> Result<ConsulResponse, ConsulError> {
    if !state.acl.is_enabled() {
        return Err(AclError::Disabled.into());
    }
    match (request.method.as_str(), request.route()) {
        ("PUT", ("bootstrap", "")) => token::bootstrap(state, request).await,
        ("GET", ("token" | "policy", _) | ("tokens" | "policies", "")) => {
            read(state, request).await
        }
        ("PUT" | "DELETE", ("token" | "policy", _)) => write(state, request).await,
        (_, ("token" | "policy", _) | ("bootstrap" | "tokens" | "policies", "")) => {
            Err(request.method_not_allowed())
        }
        _ => Err(request.unknown_endpoint()),
    }
}

async fn read(state: &ConsulState, request: &ConsulRequest) -> Result<ConsulResponse, ConsulError> {
    if let Some(name) =
        ["role", "authmethod", "expanded", "filter"].into_iter().find(|name| request.has(name))
    {
        return Err(ConsulError::unsupported(&format!(
            "the query parameter {name:?} on ACL endpoints"
        )));
    }
    let acl = wait_for_index(state, request).await?;
    let body = match request.route() {
        ("tokens", _) => token::list(state, request, &acl),
        ("token", accessor) => token::read(state, request, &acl, accessor)?,
        ("policies", _) => acl.policies().map(policy::summary).collect(),
        (_, path) => policy::read(&acl, path)?,
    };
    Ok(ConsulResponse::json(&body).with_index(acl.index()))
}

async fn wait_for_index(
    state: &ConsulState,
    request: &ConsulRequest,
) -> Result<Arc<AclState>, ConsulError> {
    let mut query = BlockingQuery::new(state, request)?;
    loop {
        if request.path() != "token/self" {
            query.authorizer().require(Resource::Acl, Access::Read, "")?;
        }
        let index = match state.acl.read(request.consistency).await? {
            acl if query.is_done(acl.index()) => return Ok(acl),
            acl => acl.index(),
        };
        query.wait(state.acl.changed_after(index)).await?;
    }
}

async fn write(
    state: &ConsulState,
    request: &ConsulRequest,
) -> Result<ConsulResponse, ConsulError> {
    request.authorizer.require(Resource::Acl, Access::Write, "")?;
    let body = match (request.method.as_str(), request.route()) {
        ("PUT", ("token", path)) => token::put(state, request, path).await?,
        ("PUT", (_, id)) => policy::put(state, request, id).await?,
        (_, (kind, id)) => {
            if id.len() != 36 || id.contains('/') {
                return Err(ConsulError::bad_request(format!(
                    "The path must end with the {kind}'s ID, a UUID"
                )));
            }
            let change = if kind == "token" {
                AclChange::DeleteToken(id)
            } else {
                AclChange::DeletePolicy(id)
            };
            state.acl.commit(change).await?;
            Value::Bool(true)
        }
    };
    Ok(ConsulResponse::json(&body))
}

/// Refuses a scope that excludes this cluster. Ignoring it would grant more than was requested.
fn check_scope(state: &ConsulState, datacenters: &[String]) -> Result<(), ConsulError> {
    if datacenters.is_empty() || datacenters.contains(&state.datacenter) {
        return Ok(());
    }
    Err(ConsulError::bad_request(format!(
        "{datacenters:?} does not include the only datacenter, {:?}",
        state.datacenter
    )))
}

fn check_tenancy(namespace: &str, partition: &str) -> Result<(), ConsulError> {
    match (namespace, partition) {
        ("" | "default", "" | "default") => Ok(()),
        _ => Err(ConsulError::unsupported("namespaces or partitions")),
    }
}

fn check_same_id(in_path: &str, in_body: &str) -> Result<(), ConsulError> {
    if in_body.is_empty() || in_body == in_path {
        return Ok(());
    }
    Err(ConsulError::bad_request("The IDs in the path and the body do not match"))
}

/// Adds the fields that tokens and policies share, and drops those that are null or empty lists.
fn record_json<T>(mut json: Value, record: &Stored<T>, hashed: &impl Serialize) -> Value {
    let hash = synod_crypto::sha256(&serde_json::to_vec(hashed).unwrap_or_default());
    json["Hash"] = BASE64_STANDARD.encode(hash).into();
    json["CreateIndex"] = record.create_index.into();
    json["ModifyIndex"] = record.modify_index.into();
    if let Value::Object(fields) = &mut json {
        fields.retain(|_, value| !value.is_null() && !value.as_array().is_some_and(Vec::is_empty));
    }
    json
}

impl From<AclError> for ConsulError {
    fn from(error: AclError) -> Self {
        let status = match error {
            AclError::Store(error) => return error.into(),
            AclError::Disabled => StatusCode::UNAUTHORIZED,
            AclError::NotFound | AclError::AlreadyBootstrapped => StatusCode::FORBIDDEN,
            AclError::Invalid(_) => StatusCode::BAD_REQUEST,
            AclError::Lagging | AclError::CommittedButLagging | AclError::Random(_) => {
                StatusCode::INTERNAL_SERVER_ERROR
            }
        };
        Self::new(status, error.to_string())
    }
}
