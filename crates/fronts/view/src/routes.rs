//! The routes of a node, and those of a server.

use axum::Router;
use axum::routing::{get, post};
use synod_logs::LogReader;

use crate::cluster::{counters, mesh, rollouts};
use crate::{ClusterView, LocalNode, checks, exec, logs};

impl LocalNode {
    pub fn routes(&self) -> Router {
        Router::new()
            .route("/v1/local/counters", get(counters::read_local))
            .route("/v1/local/exec", post(exec::start_local))
            .route("/v1/local/facts", get(checks::read_local))
            .route("/v1/local/mesh-edges", get(mesh::read_local))
            .route("/v1/local/rollouts", get(rollouts::read_local))
            .route("/v1/local/traffic/{app}/{since_us}", get(counters::recent_local))
            .route("/v1/local/tunnels", get(counters::local_tunnels))
            .route("/v1/local/variables", post(exec::local_variables))
            .with_state(self.clone())
            .merge(logs::routes("/v1/local/logs", LogReader::new(self.data_dir()), &self.tasks))
    }
}

impl ClusterView {
    /// Returns the routes that the command line calls.
    pub fn routes(&self) -> Router {
        let instances = match &self.pods {
            Some(pods) => pods.routes(),
            None => Router::new()
                .route("/v1/view/exec/{node}", post(exec::relay))
                .route("/v1/view/variables/{node}", post(exec::relay_variables))
                .with_state(self.clone()),
        };
        instances
            .route("/v1/view/checks", get(checks::read_all).with_state(self.clone()))
            .merge(logs::routes("/v1/view/logs", self.log_reader(), &self.local.tasks))
    }
}
