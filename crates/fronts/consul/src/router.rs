//! Authenticates a request, calls its handler, and adds the headers that all queries share.

use synod_task::BoxFuture;

use crate::error::ConsulError;
use crate::request::ConsulRequest;
use crate::response::ConsulResponse;
use crate::state::ConsulState;

pub(crate) async fn handle(
    state: &ConsulState,
    request: &mut ConsulRequest,
) -> Result<ConsulResponse, ConsulError> {
    let _counted = state.requests.enter();
    if state.tasks.is_cancelled() {
        return Err(ConsulError::internal(
            "The server is shutting down; the request had no effect",
        ));
    }
    let datacenter = request.param("dc").or_else(|| request.param("datacenter"));
    state.check_datacenter(datacenter.unwrap_or_default())?;
    // Clients call these with a token that does not exist yet.
    if !matches!((request.section(), request.path()), ("status", _) | ("acl", "bootstrap")) {
        request.authorizer = state.acl.authorize(request.token.as_deref()).await?;
    }
    let mut response = dispatch(state, request).await?;
    if response.has_index() {
        response = with_query_headers(state, request, response);
    }
    Ok(if request.has("pretty") { response.indented() } else { response })
}

/// Boxes the handler, so that a blocked query holds only the state of its own.
fn dispatch<'a>(
    state: &'a ConsulState,
    request: &'a ConsulRequest,
) -> BoxFuture<'a, Result<ConsulResponse, ConsulError>> {
    match request.section() {
        "acl" => Box::pin(crate::acl::handle(state, request)),
        "agent" => Box::pin(crate::agent::handle(state, request)),
        "catalog" => Box::pin(crate::catalog::handle(state, request)),
        "health" => Box::pin(crate::health::handle(state, request)),
        "kv" => Box::pin(crate::kv::handle(state, request)),
        "session" => Box::pin(crate::session::handle(state, request)),
        "status" => Box::pin(crate::status::handle(state, request)),
        "txn" => Box::pin(crate::txn::handle(state, request)),
        _ => Box::pin(async { Err(request.unknown_endpoint()) }),
    }
}

fn with_query_headers(
    state: &ConsulState,
    request: &ConsulRequest,
    response: ConsulResponse,
) -> ConsulResponse {
    let (consistency, last_contact) = match request.is_stale() {
        true => ("stale", state.leader.millis_without_leader()),
        false if request.has("consistent") => ("consistent", 0),
        false => ("leader", 0),
    };
    let response = response.with_consistency(consistency, last_contact);
    if request.has("cached") { response.with_header("x-cache", "MISS") } else { response }
}
