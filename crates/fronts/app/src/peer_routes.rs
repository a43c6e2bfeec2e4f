//! The routes on which a server handles the app calls that other nodes forward.

use std::time::Duration;

use axum::Router;
use axum::extract::{Path, Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum::routing::get;
use synod_peers::{Caller, NodeGrants};
use synod_rest::{Problem, ProblemKind, check_name};
use synod_store::{Consistency, KeyRange, RangeRequest, SYNOD};

use crate::relay::{APP_HEADER, FORWARDED_PREFIX, INSTANCE_HEADER, PROBE_PATH};
use crate::scope::TokenIdentity;
use crate::state::AppApi;

/// Longer than an election, which calls in flight survive.
const QUORUM_AGE_MAX: Duration = Duration::from_secs(5);

/// Returns the routes that [`AppRelay`](crate::AppRelay) calls, with those of `$SYNOD_URL` in `calls`.
pub(crate) fn routes(calls: Router<AppApi>, grants: NodeGrants) -> Router<AppApi> {
    Router::new()
        .nest(FORWARDED_PREFIX, calls.route_layer(from_fn_with_state(grants, authorize)))
        .route(PROBE_PATH, get(probe))
        .route("/v1/local/dispatchers/{app}", get(dispatcher_status))
}

/// Accepts the identity that a node names, if the node runs that instance or app.
async fn authorize(
    State(grants): State<NodeGrants>,
    mut request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let [app, instance] = [APP_HEADER, INSTANCE_HEADER]
        .map(|name| Some(request.headers().get(name)?.to_str().ok()?.to_owned()));
    let (Some(Caller::Node(node)), Some(app)) = (request.extensions().get::<Caller>(), app) else {
        return Err(Problem::new(
            ProblemKind::Unauthorized,
            "only nodes forward the calls of apps",
        ));
    };
    check_name("app", &app, ProblemKind::AppNotFound)?;
    let is_granted = match &instance {
        _ if node.is_server() => true,
        Some(instance) => grants.has_instance(&node.name, &app, instance).await,
        None => grants.has_app(&node.name, &app).await,
    };
    if !is_granted {
        let detail = format!("the caller is not an instance of {app} on node {}", node.name);
        return Err(Problem::new(ProblemKind::Unauthorized, detail));
    }
    request.extensions_mut().insert(TokenIdentity { app, instance });
    Ok(next.run(request).await)
}

async fn probe(State(api): State<AppApi>) -> Result<(), Problem> {
    let request = RangeRequest::new(SYNOD, KeyRange::key("\0"));
    api.store().range(request, Consistency::Bounded(QUORUM_AGE_MAX)).await?;
    Ok(())
}

async fn dispatcher_status(State(api): State<AppApi>, Path(app): Path<String>) -> Vec<u8> {
    api.subscriptions().export_status(&app).await
}
