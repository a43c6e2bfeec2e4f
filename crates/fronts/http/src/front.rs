//! The admin API on its listeners.

use synod_rest::{AccessPolicy, AdminToken, LocalFront};
use synod_serve::OriginGuard;
use synod_task::Tasks;

use crate::api::AdminApi;
use crate::cluster::ClusterApi;
use crate::router::router;

impl AdminApi {
    /// The API for those who can open its unix socket.
    #[must_use]
    pub fn unix_front(&self) -> LocalFront {
        let policy = AccessPolicy { guard: OriginGuard::for_unix_socket(), token: None };
        LocalFront::new(router(self, policy), self.tasks().clone())
    }

    /// The API for those who have the token. Whoever does not connect over loopback is hung up on: without
    /// TLS the token would be readable on the way.
    #[must_use]
    pub fn token_front(&self, token: AdminToken) -> LocalFront {
        let policy = AccessPolicy { guard: OriginGuard::default(), token: Some(token) };
        LocalFront::new(router(self, policy), self.tasks().clone())
    }
}

impl ClusterApi {
    /// The cluster's part alone for those who can open its unix socket, until `tasks` are cancelled.
    #[must_use]
    pub fn unix_front(&self, tasks: &Tasks) -> LocalFront {
        let policy = AccessPolicy { guard: OriginGuard::for_unix_socket(), token: None };
        LocalFront::new(self.router(policy), tasks.clone())
    }
}
