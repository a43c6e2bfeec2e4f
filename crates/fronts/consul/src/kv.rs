//! `/v1/kv`: reads and writes one key or one tree.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{Method, StatusCode};
use serde::Serialize;
use synod_consul_kv::{KvAction, KvEntry, KvError, KvFailure, KvOp, KvQuery, KvValue, KvView};
use synod_consul_policy::{Access, Authorizer, PermissionDenied, Resource};

use crate::blocking::BlockingQuery;
use crate::error::ConsulError;
use crate::request::ConsulRequest;
use crate::response::ConsulResponse;
use crate::state::ConsulState;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct KvEntryJson<'a> {
    lock_index: u64,
    key: &'a str,
    flags: u64,
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    session: Option<String>,
    create_index: u64,
    modify_index: u64,
}

impl<'a> KvEntryJson<'a> {
    pub(crate) fn new(entry: &'a KvEntry) -> Self {
        Self {
            lock_index: entry.lock_index,
            key: &entry.key,
            flags: entry.flags,
            value: (!entry.value().is_empty()).then(|| STANDARD.encode(entry.value())),
            session: entry.session.map(|id| id.to_string()),
            create_index: entry.create_index,
            modify_index: entry.modify_index,
        }
    }
}

pub(crate) async fn handle(
    state: &ConsulState,
    request: &ConsulRequest,
) -> Result<ConsulResponse, ConsulError> {
    let action = match request.method {
        Method::GET => return get(state, request).await,
        Method::PUT => put_action(request)?,
        Method::DELETE => delete_action(request)?,
        _ => return Err(request.method_not_allowed()),
    };
    let op = KvOp { key: request.path().into(), action };
    authorize(&request.authorizer, &op)?;
    match state.kv.write(&op).await? {
        Err(KvFailure::Invalid(message)) => Err(ConsulError::internal(message)),
        outcome => Ok(ConsulResponse::json(&outcome.is_ok())),
    }
}

/// Checks the rights for an operation. The entries of a tree must be filtered instead.
pub(crate) fn authorize(authorizer: &Authorizer, op: &KvOp) -> Result<(), PermissionDenied> {
    match &op.action {
        KvAction::GetTree => Ok(()),
        KvAction::DeleteTree => authorizer.require_write_prefix(&op.key),
        action if action.is_write() => authorizer.require(Resource::Key, Access::Write, &op.key),
        _ => authorizer.require(Resource::Key, Access::Read, &op.key),
    }
}

/// Runs a query that may block. Returns the result of `read`, its index, and the current rights.
pub(crate) async fn read_view<T>(
    state: &ConsulState,
    request: &ConsulRequest,
    query: KvQuery<'_>,
    read: impl FnOnce(&KvView) -> T,
) -> Result<(T, u64, Authorizer), ConsulError> {
    let mut blocking = BlockingQuery::new(state, request)?;
    state.kv.sync(request.consistency).await?;
    if blocking.is_blocking() {
        let mut watch = state.kv.watch(query);
        while !blocking.is_done(state.kv.view().index(query)) {
            blocking.wait(watch.changed()).await?;
        }
        // A lock holder that watches its key through an isolated server must get an error.
        if !blocking.is_blocking() && request.has("consistent") {
            state.kv.sync(request.consistency).await?;
        }
    }
    let view = state.kv.view();
    Ok((read(&view), view.index(query), blocking.authorizer().clone()))
}

async fn get(state: &ConsulState, request: &ConsulRequest) -> Result<ConsulResponse, ConsulError> {
    let key = request.path();
    if request.has("keys") || request.has("recurse") {
        return get_tree(state, request).await;
    }
    if key.is_empty() {
        return Err(KvError::MissingKey.into());
    }
    request.authorizer.require(Resource::Key, Access::Read, key)?;
    let (entry, index, authorizer) =
        read_view(state, request, KvQuery::Key(key), |view| view.get(key)).await?;
    authorizer.require(Resource::Key, Access::Read, key)?;
    let response = match entry.map_err(KvError::from)? {
        None => ConsulResponse::empty().with_status(StatusCode::NOT_FOUND),
        Some(entry) if request.has("raw") => ConsulResponse::text(entry.value().to_vec())
            .with_header("content-security-policy", "sandbox"),
        Some(entry) => ConsulResponse::json(&[KvEntryJson::new(&entry)]),
    };
    Ok(response.with_index(index))
}

async fn get_tree(
    state: &ConsulState,
    request: &ConsulRequest,
) -> Result<ConsulResponse, ConsulError> {
    let prefix = request.path();
    let (entries, index, authorizer) =
        read_view(state, request, KvQuery::Tree(prefix), |view| view.tree(prefix)).await?;
    let mut entries = entries.map_err(KvError::from)?;
    let total = entries.len();
    entries.retain(|entry| authorizer.allows(Resource::Key, Access::Read, &entry.key));
    let response = if entries.is_empty() && !(request.has("keys") && prefix.is_empty()) {
        ConsulResponse::empty().with_status(StatusCode::NOT_FOUND)
    } else if request.has("keys") {
        // Consul also accepts this misspelling.
        let separator = request.param("separator").or(request.param("seperator"));
        let mut keys: Vec<_> = entries
            .iter()
            .map(|entry| truncate_key(&entry.key, prefix, separator).unwrap_or(&entry.key))
            .collect();
        keys.dedup();
        ConsulResponse::json(&keys)
    } else {
        ConsulResponse::json(&entries.iter().map(KvEntryJson::new).collect::<Vec<_>>())
    };
    Ok(mark_filtered(request, response.with_index(index), entries.len() < total))
}

/// Tells a client with a token that its rights hid part of the result.
pub(crate) fn mark_filtered(
    request: &ConsulRequest,
    response: ConsulResponse,
    is_filtered: bool,
) -> ConsulResponse {
    if is_filtered && request.token.is_some() {
        response.with_header("x-consul-results-filtered-by-acls", "true")
    } else {
        response
    }
}

/// Returns `key` up to and including the first separator after `prefix`, if there is one.
fn truncate_key<'a>(key: &'a str, prefix: &str, separator: Option<&str>) -> Option<&'a str> {
    let (_, rest) = key.strip_prefix(prefix)?.split_once(separator?)?;
    key.strip_suffix(rest)
}

fn put_action(request: &ConsulRequest) -> Result<KvAction, ConsulError> {
    let value =
        KvValue { value: request.body[..].into(), flags: request.parsed("flags")?.unwrap_or(0) };
    match (request.parsed("cas")?, request.parsed("acquire")?, request.parsed("release")?) {
        (None, None, None) => Ok(KvAction::Set(value)),
        (Some(index), None, None) => Ok(KvAction::Cas(value, index)),
        (None, Some(session), None) => Ok(KvAction::Lock(value, session)),
        (None, None, Some(session)) => Ok(KvAction::Unlock(value, session)),
        _ => Err(ConsulError::bad_request(
            "Conflicting flags: use only one of cas, acquire and release",
        )),
    }
}

fn delete_action(request: &ConsulRequest) -> Result<KvAction, ConsulError> {
    match (request.parsed("cas")?, request.has("recurse")) {
        (None, false) => Ok(KvAction::Delete),
        (None, true) => Ok(KvAction::DeleteTree),
        (Some(index), false) => Ok(KvAction::DeleteCas(index)),
        (Some(_), true) => {
            Err(ConsulError::bad_request("Conflicting flags: use only one of cas and recurse"))
        }
    }
}

impl From<KvError> for ConsulError {
    fn from(error: KvError) -> Self {
        match error {
            KvError::Corrupt(_) | KvError::SessionNotCreated(_) => {
                Self::internal(error.to_string())
            }
            KvError::MissingKey => Self::bad_request(error.to_string()),
            KvError::Store(error) => error.into(),
            KvError::TooLarge(message) => Self::too_large(message),
        }
    }
}
