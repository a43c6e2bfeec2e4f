//! Serves the console's connections, and the admin API routes that create and revoke sign-in links.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use http::{StatusCode, header};
use serde_json::json;
use synod_api::ConsoleUser;
use synod_serve::{FrontConnection, HttpOptions, HttpService, HttpStream, serve_http};
use synod_task::{BoxFuture, Tasks};

use crate::console::Console;
use crate::grants::GrantStore;
use crate::{access, actions, assets, live, log_stream, pages};

/// Maximum characters in a user name.
const NAME_MAX: usize = 64;

/// Time limit for receiving a request head.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);

/// The console's HTTP front.
#[derive(Clone)]
pub struct ConsoleFront {
    router: Router,
    tasks: Tasks,
}

impl ConsoleFront {
    /// Serves `routes` and the assets behind the access check.
    pub(crate) fn guarded(routes: Router, grants: &Arc<GrantStore>, tasks: &Tasks) -> Self {
        Self::without_assets(routes.route("/assets/{name}", get(assets::serve)), grants, tasks)
    }

    pub(crate) fn without_assets(routes: Router, grants: &Arc<GrantStore>, tasks: &Tasks) -> Self {
        let router = routes.layer(from_fn_with_state(Arc::clone(grants), access::check));
        Self { router, tasks: tasks.clone() }
    }
}

impl Console {
    /// Returns the front that serves browsers.
    #[must_use]
    pub fn front(&self) -> ConsoleFront {
        ConsoleFront::guarded(self.routes(), &self.grants, &self.tasks)
    }

    /// Returns the routes that need a session.
    pub(crate) fn routes(&self) -> Router {
        let pages = pages::router().with_state(self.clone());
        let (store, live_pages) = (Arc::clone(&self.deps.store), pages.clone());
        Router::new()
            .route("/do/{action}", post(actions::run))
            .route("/live", get(move |request| live::stream(Some(store), live_pages, request)))
            .route("/logs/download", get(log_stream::download))
            .route("/logs/lines", get(log_stream::stream))
            .with_state(self.clone())
            .merge(pages)
    }

    /// Returns the admin API routes. Their sign-in links point to `port`.
    pub fn api(&self, port: u16) -> Router {
        let link_handler = move |console, body| create_link(console, port, body);
        let routes = Router::new()
            .route("/v1/console", post(link_handler).delete(revoke))
            .with_state(self.clone());
        if self.deps.cluster_view.is_some() { routes.merge(self.relay_route()) } else { routes }
    }
}

impl synod_serve::Front for ConsoleFront {
    fn serve(&self, connection: FrontConnection) -> BoxFuture<'static, ()> {
        let (stream, tasks) = (HttpStream::new(connection.io), self.tasks.clone());
        let service = HttpService::from_router(self.router.clone());
        let options = HttpOptions { head_timeout: Some(HEAD_TIMEOUT), http2: None };
        Box::pin(async move {
            // Browsers reconnect to the next daemon, so connections are not drained.
            tokio::select! {
                () = serve_http(stream, service, options, Box::pin(pending())) => {}
                () = tasks.cancelled() => {}
            }
        })
    }
}

async fn create_link(State(console): State<Console>, port: u16, body: String) -> Response {
    let user = match serde_json::from_str::<ConsoleUser>(&body) {
        Ok(user) if (1..=NAME_MAX).contains(&user.name.chars().count()) => user,
        Ok(_) => return invalid_body(&format!("the name must have 1 to {NAME_MAX} characters")),
        Err(error) => return invalid_body(&error.to_string()),
    };
    match console.grants.create_link(&user, port) {
        Ok(link) => (StatusCode::CREATED, Json(link)).into_response(),
        Err(error) => write_failed(&error),
    }
}

async fn revoke(State(console): State<Console>) -> Response {
    console
        .grants
        .revoke()
        .map_or_else(|error| write_failed(&error), |()| StatusCode::NO_CONTENT.into_response())
}

fn invalid_body(detail: &str) -> Response {
    problem(StatusCode::BAD_REQUEST, "invalid-body", detail)
}

fn write_failed(error: &std::io::Error) -> Response {
    let detail = format!("failed to write to the console's directory: {error}");
    problem(StatusCode::INTERNAL_SERVER_ERROR, "internal", &detail)
}

fn problem(status: StatusCode, code: &str, detail: &str) -> Response {
    let title = status.canonical_reason();
    let body = json!({ "title": title, "status": status.as_u16(), "code": code, "detail": detail });
    (status, [(header::CONTENT_TYPE, "application/problem+json")], body.to_string()).into_response()
}
