//! `/v1/session`: creates, renews, destroys and lists sessions.

use std::time::Duration;

use http::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use synod_catalog::{SERF_HEALTH, Stored};
use synod_consul_kv::{ConsulSession, KvQuery, KvView, SessionBehavior, SessionId};
use synod_consul_policy::{Access, Resource};
use synod_store::Consistency;

use crate::duration::parse_duration;
use crate::error::ConsulError;
use crate::kv::{mark_filtered, read_view};
use crate::request::ConsulRequest;
use crate::response::ConsulResponse;
use crate::state::ConsulState;

const LOCK_DELAY_DEFAULT: Duration = Duration::from_secs(15);
const SESSION_BYTES_MAX: usize = 16 << 10;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct SessionBody {
    name: String,
    node: String,
    lock_delay: Value,
    behavior: String,
    #[serde(rename = "TTL")]
    ttl: String,
    /// The older name of `node_checks`.
    checks: Option<Vec<String>>,
    node_checks: Option<Vec<String>>,
    service_checks: Vec<SessionCheckJson>,
    namespace: String,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
struct SessionCheckJson {
    #[serde(rename = "ID")]
    id: String,
    namespace: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct SessionJson {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    node: String,
    lock_delay: u128,
    behavior: SessionBehavior,
    #[serde(rename = "TTL")]
    ttl: String,
    node_checks: Vec<String>,
    service_checks: Option<Vec<SessionCheckJson>>,
    create_index: u64,
    modify_index: u64,
}

impl SessionJson {
    fn new((id, stored): (&SessionId, &Stored<ConsulSession>)) -> Self {
        let session = stored.value.clone();
        let checks = session
            .service_checks
            .into_iter()
            .map(|id| SessionCheckJson { id, namespace: String::new() });
        Self {
            id: id.to_string(),
            name: session.name,
            node: session.node,
            lock_delay: session.lock_delay.as_nanos(),
            behavior: session.behavior,
            ttl: session.ttl_text,
            node_checks: session.node_checks,
            service_checks: (checks.len() > 0).then(|| checks.collect()),
            create_index: stored.create_index,
            modify_index: stored.modify_index,
        }
    }
}

pub(crate) async fn handle(
    state: &ConsulState,
    request: &ConsulRequest,
) -> Result<ConsulResponse, ConsulError> {
    match request.route() {
        ("create", "") => create(state, request).await,
        ("destroy" | "renew" | "info", "") => Err(ConsulError::bad_request("Missing session")),
        ("destroy", id) => {
            if let Some((id, _)) = find_for_write(state, request, id).await? {
                state.kv.destroy_session(id).await?;
            }
            Ok(ConsulResponse::json(&true))
        }
        ("renew", id) => match find_for_write(state, request, id).await? {
            Some((id, session)) if state.kv.renew_session(id).await? => {
                Ok(ConsulResponse::json(&[session]))
            }
            _ => Err(ConsulError::not_found(format!("Session id '{id}' not found"))),
        },
        ("info", id) => list(state, request, KvQuery::Session(id)).await,
        ("node", "") => Err(ConsulError::bad_request("Missing node name")),
        ("node", node) => list(state, request, KvQuery::NodeSessions(node)).await,
        ("list", "") => list(state, request, KvQuery::Sessions).await,
        _ => Err(request.unknown_endpoint()),
    }
}

async fn create(
    state: &ConsulState,
    request: &ConsulRequest,
) -> Result<ConsulResponse, ConsulError> {
    request.require_method(&Method::PUT)?;
    if request.body.len() > SESSION_BYTES_MAX {
        return Err(ConsulError::too_large(format!(
            "A session may have at most {SESSION_BYTES_MAX} bytes"
        )));
    }
    let body: Option<SessionBody> = if request.body.is_empty() { None } else { request.json()? };
    let session = parse_session(body.unwrap_or_default(), &request.agent.node)?;
    request.authorizer.require(Resource::Session, Access::Write, &session.node)?;
    let id = Box::pin(state.kv.create_session(&state.catalog, &session)).await?;
    Ok(ConsulResponse::json(&json!({ "ID": id.to_string() })))
}

async fn find_for_write(
    state: &ConsulState,
    request: &ConsulRequest,
    id: &str,
) -> Result<Option<(SessionId, SessionJson)>, ConsulError> {
    request.require_method(&Method::PUT)?;
    state.kv.sync(Consistency::Linearizable).await?;
    let view = state.kv.view();
    let Some((id, session)) = view.session(id) else { return Ok(None) };
    request.authorizer.require(Resource::Session, Access::Write, &session.node)?;
    Ok(Some((*id, SessionJson::new((id, session)))))
}

async fn list(
    state: &ConsulState,
    request: &ConsulRequest,
    query: KvQuery<'_>,
) -> Result<ConsulResponse, ConsulError> {
    request.require_method(&Method::GET)?;
    let read = |view: &KvView| -> Vec<_> {
        match query {
            KvQuery::Session(id) => view.session(id).map(SessionJson::new).into_iter().collect(),
            KvQuery::NodeSessions(node) => view
                .sessions()
                .filter(|(_, session)| session.node.eq_ignore_ascii_case(node))
                .map(SessionJson::new)
                .collect(),
            _ => view.sessions().map(SessionJson::new).collect(),
        }
    };
    let (mut sessions, index, authorizer) = read_view(state, request, query, read).await?;
    let total = sessions.len();
    sessions.retain(|session| authorizer.allows(Resource::Session, Access::Read, &session.node));
    Ok(mark_filtered(
        request,
        ConsulResponse::json(&sessions).with_index(index),
        sessions.len() < total,
    ))
}

fn parse_session(body: SessionBody, agent_node: &str) -> Result<ConsulSession, ConsulError> {
    let namespaces: Vec<_> =
        body.service_checks.iter().map(|check| &check.namespace).chain([&body.namespace]).collect();
    if namespaces.iter().any(|namespace| !matches!(namespace.as_str(), "" | "default")) {
        return Err(ConsulError::unsupported("namespaces"));
    }
    Ok(ConsulSession {
        name: body.name,
        node: if body.node.is_empty() { agent_node.into() } else { body.node },
        lock_delay: parse_lock_delay(&body.lock_delay)?,
        behavior: match body.behavior.as_str() {
            "" | "release" => SessionBehavior::Release,
            "delete" => SessionBehavior::Delete,
            other => {
                return Err(ConsulError::internal(format!("Invalid Behavior setting '{other}'")));
            }
        },
        ttl: match body.ttl.as_str() {
            "" => Duration::ZERO,
            text => parse_duration(text).map_err(|error| {
                ConsulError::internal(format!("Session TTL '{text}' invalid: {error}"))
            })?,
        },
        ttl_text: body.ttl,
        node_checks: match [body.node_checks, body.checks] {
            [None, None] => vec![SERF_HEALTH.into()],
            lists => lists.into_iter().flatten().flatten().collect(),
        },
        service_checks: body.service_checks.into_iter().map(|check| check.id).collect(),
    })
}

/// As in Consul, a number below 1000 is in seconds, and a larger one is in nanoseconds.
fn parse_lock_delay(value: &Value) -> Result<Duration, ConsulError> {
    let delay = match value {
        Value::Null => Some(LOCK_DELAY_DEFAULT),
        Value::String(text) => parse_duration(text).ok(),
        // Clients decode the delay as a signed number.
        number => match number.as_f64().filter(|number| (0.0..9e18).contains(number)) {
            Some(seconds @ ..1000.0) => Some(Duration::from_secs_f64(seconds)),
            nanos => nanos.map(|nanos| Duration::from_nanos(nanos as u64)),
        },
    };
    delay.ok_or_else(|| {
        ConsulError::bad_request(format!(
            "Invalid LockDelay {value}: expected a duration such as \"15s\""
        ))
    })
}
