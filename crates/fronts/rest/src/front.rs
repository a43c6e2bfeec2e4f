//! Serves a router on local connections.

use std::time::Duration;

use axum::Router;
use synod_serve::{FrontConnection, HttpOptions, HttpService, HttpStream, serve_http};
use synod_task::{BoxFuture, Tasks};

/// The time that a client may take to send a request's head.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves a router to clients on this machine, and closes other connections.
#[derive(Clone)]
pub struct LocalFront {
    router: Router,
    tasks: Tasks,
}

impl LocalFront {
    /// Serves `router` until `tasks` is cancelled.
    #[must_use]
    pub fn new(router: Router, tasks: Tasks) -> Self {
        Self { router, tasks }
    }
}

impl synod_serve::Front for LocalFront {
    fn serve(&self, connection: FrontConnection) -> BoxFuture<'static, ()> {
        if !connection.is_local {
            tracing::error!("the admin API is served on this machine only");
            return Box::pin(async {});
        }
        let (stream, tasks) = (HttpStream::new(connection.io), self.tasks.clone());
        let service = HttpService::from_router(self.router.clone());
        let options = HttpOptions { head_timeout: Some(HEAD_TIMEOUT), http2: None };
        serve_http(stream, service, options, Box::pin(async move { tasks.cancelled().await }))
    }
}
