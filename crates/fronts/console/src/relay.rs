//! Serves a cluster's console to a browser on another machine.
//!
//! The [`ConsoleRelay`] runs beside the browser, and checks its session and origin. It sends each
//! request to any server with the user's access token, which decides the name and the role.

use std::io;
use std::path::Path;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::get;
use http::header::{CONTENT_TYPE, COOKIE};
use http::{Method, StatusCode};
use hyper::body::Incoming;
use synod_api::{ConsoleLink, ConsoleRole, ConsoleUser, ProblemDocument};
use synod_http_client::{ClientBody, read_body};
use synod_peers::{Caller, UserRole};
use synod_task::{BoxFuture, Tasks};
use tower_service::Service;

use crate::access::{self, BrowserSession};
use crate::error::PageError;
use crate::grants::GrantStore;
use crate::{Console, ConsoleFront, assets};

const RELAY_PATH: &str = "/v1/view/console";
/// The path and query that the browser requested.
const PAGE_HEADER: &str = "x-synod-page";
const READ_ONLY_HEADER: &str = "x-synod-read-only";

/// Sends a request to the admin API of a server.
pub type RelayFn = Arc<
    dyn Fn(Request<ClientBody>) -> BoxFuture<'static, Result<Response<Incoming>, String>>
        + Send
        + Sync,
>;

pub struct ConsoleRelay {
    grants: Arc<GrantStore>,
    send: RelayFn,
}

impl ConsoleRelay {
    /// Opens a relay that stores its host name, links and sessions in `directory`.
    pub fn open(directory: &Path, send: RelayFn) -> io::Result<Self> {
        Ok(Self { grants: Arc::new(GrantStore::open(directory)?), send })
    }

    /// Creates a sign-in link. The role of `user` can only restrict that of the token.
    pub fn invite(&self, user: &ConsoleUser, port: u16) -> io::Result<ConsoleLink> {
        self.grants.create_link(user, port)
    }

    /// Returns a front that also relays the assets, because the server may run another release.
    #[must_use]
    pub fn front(&self, tasks: &Tasks) -> ConsoleFront {
        let routes = Router::new().fallback(forward).with_state(Arc::clone(&self.send));
        ConsoleFront::without_assets(routes, &self.grants, tasks)
    }
}

async fn forward(State(send): State<RelayFn>, request: Request) -> Result<Response, PageError> {
    let failed =
        |text: String| PageError::new(StatusCode::BAD_GATEWAY, "The cluster is unavailable", text);
    let mut relayed = Request::builder()
        .method(request.method())
        .uri(RELAY_PATH)
        .header(PAGE_HEADER, request.uri().to_string())
        .header(COOKIE, format!("theme={}", access::theme(request.headers())));
    let role = request.extensions().get::<BrowserSession>().map(|session| session.user.role);
    if role != Some(ConsoleRole::Operator) {
        relayed = relayed.header(READ_ONLY_HEADER, "1");
    }
    let relayed = relayed.body(ClientBody::empty());
    let relayed = relayed.map_err(|error| PageError::bad_request(error.to_string()))?;
    let response = send(relayed).await.map_err(failed)?;
    if response.headers().get(CONTENT_TYPE).is_none_or(|kind| kind != "application/problem+json") {
        return Ok(response.map(Body::new));
    }
    let status = response.status();
    let body = read_body(response.into_body(), 64 << 10).await.unwrap_or_default();
    let detail = serde_json::from_slice::<ProblemDocument>(&body).ok().and_then(|it| it.detail);
    Err(PageError::new(status, "Request rejected", detail.unwrap_or_default()))
}

impl Console {
    /// Returns the admin API route that a [`ConsoleRelay`] calls.
    pub(crate) fn relay_route(&self) -> Router {
        // The relay requires no session under `/assets/`, so no page may be rendered there.
        let pages = self.routes().route("/assets/{*name}", get(assets::serve));
        let pages = pages.route("/assets/", get(async || StatusCode::NOT_FOUND));
        Router::new().route(RELAY_PATH, get(serve).post(serve)).with_state(pages)
    }
}

async fn serve(State(mut pages): State<Router>, request: Request) -> Result<Response, PageError> {
    let forbidden = |text| PageError::new(StatusCode::FORBIDDEN, "Request rejected", text);
    let (mut head, _) = request.into_parts();
    let Some(Caller::User { name, role }) = std::mem::take(&mut head.extensions).remove() else {
        return Err(forbidden("The request has no access token."));
    };
    let may_act = role >= UserRole::Operator && !head.headers.contains_key(READ_ONLY_HEADER);
    if !may_act && head.method == Method::POST {
        return Err(forbidden("This session is read-only."));
    }
    let page = head.headers.get(PAGE_HEADER).and_then(|page| page.to_str().ok()?.parse().ok());
    head.uri = page.ok_or_else(|| PageError::bad_request("The request names no page."))?;
    let role = if may_act { ConsoleRole::Operator } else { ConsoleRole::Viewer };
    head.extensions.insert(BrowserSession::relayed(ConsoleUser { name, role }));
    let Ok(response) = pages.call(Request::from_parts(head, Body::empty())).await;
    Ok(response)
}
