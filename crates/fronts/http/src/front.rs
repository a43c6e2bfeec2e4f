//! The API on connections.

use std::time::Duration;

use axum::Router;
use synod_serve::{Connection, Guard, HttpOptions, HttpService, HttpStream, serve_http};
use synod_task::{BoxFuture, Tasks};

use crate::api::Api;
use crate::cluster::ClusterApi;
use crate::guard::Terms;
use crate::token::Token;

/// How long a client may take to send a request's head.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// The API, or a part of it, for whoever connects.
#[derive(Clone)]
pub struct Front {
    router: Router,
    tasks: Tasks,
}

impl Api {
    /// The API for those who can open its unix socket.
    #[must_use]
    pub fn for_owner(&self) -> Front {
        let terms = Terms { guard: Guard::of_unix_socket(), token: None };
        Front { router: self.router(terms), tasks: self.tasks().clone() }
    }

    /// The API for those who have the token. Whoever does not connect over loopback is hung up on: without
    /// TLS the token would be readable on the way.
    #[must_use]
    pub fn for_holders(&self, token: Token) -> Front {
        let terms = Terms { guard: Guard::default(), token: Some(token) };
        Front { router: self.router(terms), tasks: self.tasks().clone() }
    }
}

impl ClusterApi {
    /// The cluster's part alone for those who can open its unix socket, until `tasks` are cancelled.
    #[must_use]
    pub fn for_owner(&self, tasks: &Tasks) -> Front {
        let terms = Terms { guard: Guard::of_unix_socket(), token: None };
        Front { router: self.router(terms), tasks: tasks.clone() }
    }
}

impl synod_serve::Front for Front {
    fn serve(&self, connection: Connection) -> BoxFuture<'static, ()> {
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
