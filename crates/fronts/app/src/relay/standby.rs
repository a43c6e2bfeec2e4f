//! Delivers the events of a rebuild to an instance on another node. No gateway routes to that
//! instance yet, so its node's daemon passes the requests on.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::post;
use http::header::HOST;
use http::{HeaderValue, StatusCode, Uri};
use synod_caller::NodeSender;
use synod_http_client::{ClientBody, ConnectionPool, SendError};
use synod_peers::{PeerError, Peers};
use synod_rest::BODY_BYTES_MAX;

const PATH: &str = "/v1/local/standby";
/// Holds the URL of the request. A response has it only if it is the instance's own.
const TARGET_HEADER: &str = "synod-standby";
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

#[must_use]
pub fn standby_sender(peers: Peers) -> NodeSender {
    Arc::new(move |name, mut request| {
        let (peers, node) = (peers.clone(), peers.directory().by_name(name));
        Box::pin(async move {
            let not_sent = |reason| SendError::NotSent { reason };
            let node = node.ok_or_else(|| not_sent("the instance's node was removed".into()))?;
            let url = std::mem::replace(request.uri_mut(), Uri::from_static(PATH)).to_string();
            let url = HeaderValue::try_from(url).map_err(|error| not_sent(error.to_string()))?;
            request.headers_mut().insert(TARGET_HEADER, url);
            let response = peers.send(&node, request).await.map_err(|error| match error {
                PeerError::MaybeSent { .. } => SendError::MaybeSent { reason: error.to_string() },
                _ => not_sent(error.to_string()),
            })?;
            let reason = || format!("node {} got no response from the instance", node.name);
            match response.status() {
                _ if response.headers().contains_key(TARGET_HEADER) => Ok(response),
                StatusCode::BAD_GATEWAY => Err(SendError::MaybeSent { reason: reason() }),
                _ => Err(not_sent(reason())),
            }
        })
    })
}

/// Returns the route that [`standby_sender`] calls. Only servers may reach it.
pub fn standby_routes() -> Router {
    Router::new().route(PATH, post(deliver)).with_state(ConnectionPool::new(IDLE_TIMEOUT))
}

async fn deliver(
    State(pool): State<ConnectionPool>,
    request: Request,
) -> Result<Response, StatusCode> {
    let (mut head, body) = request.into_parts();
    let url = head.headers.remove(TARGET_HEADER).ok_or(StatusCode::BAD_REQUEST)?;
    head.uri = Uri::try_from(url.as_bytes()).map_err(|_| StatusCode::BAD_REQUEST)?;
    head.headers.remove(HOST);
    let body = to_bytes(body, BODY_BYTES_MAX).await.map_err(|_| StatusCode::BAD_REQUEST)?;
    let response = pool.send(Request::from_parts(head, ClientBody::Full(body))).await;
    let mut response = response.map_err(|error| match error {
        SendError::MaybeSent { .. } => StatusCode::BAD_GATEWAY,
        SendError::NotSent { .. } => StatusCode::SERVICE_UNAVAILABLE,
    })?;
    response.headers_mut().insert(TARGET_HEADER, url);
    Ok(response.map(Body::new))
}
