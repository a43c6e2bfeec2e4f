//! Builds the fronts that serve the admin API.

use synod_rest::{AccessPolicy, AdminToken, LocalFront};
use synod_serve::OriginGuard;
use synod_task::Tasks;

use crate::api::AdminApi;
use crate::cluster::ClusterApi;
use crate::router::{all_routes, router};

impl AdminApi {
    /// Returns the routes without any access check, for a front that authenticates its callers.
    pub fn unguarded_routes(&self) -> axum::Router {
        all_routes(self)
    }

    /// Returns the front for the unix socket, which needs no token.
    #[must_use]
    pub fn unix_front(&self) -> LocalFront {
        let policy = AccessPolicy { guard: OriginGuard::for_unix_socket(), token: None };
        LocalFront::new(router(self, policy), self.tasks().clone())
    }

    /// Returns the front that requires `token`. It closes non-loopback connections, because without
    /// TLS they would expose the token.
    #[must_use]
    pub fn token_front(&self, token: AdminToken) -> LocalFront {
        let policy = AccessPolicy { guard: OriginGuard::default(), token: Some(token) };
        LocalFront::new(router(self, policy), self.tasks().clone())
    }
}

impl ClusterApi {
    /// Returns a front that serves only the cluster routes on a unix socket, until `tasks` is
    /// cancelled.
    #[must_use]
    pub fn unix_front(&self, tasks: &Tasks) -> LocalFront {
        let policy = AccessPolicy { guard: OriginGuard::for_unix_socket(), token: None };
        LocalFront::new(self.router(policy), tasks.clone())
    }
}
