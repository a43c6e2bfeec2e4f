//! The routes with which a node reports on itself.

use std::path::Path;
use std::sync::Arc;

use axum::Router;
use axum::routing::{get, post};
use synod_agent::UsageReader;
use synod_logs::LogReader;
use synod_peers::Peers;
use synod_proxy::DataPlaneView;
use synod_task::Tasks;

use crate::{checks, counters, exec, logs};

#[derive(Clone)]
pub struct LocalNode {
    pub peers: Peers,
    pub data_plane: Arc<DataPlaneView>,
    pub usage_reader: UsageReader,
    /// The daemon's start, at which its request counters were zero.
    pub started_ms: u64,
    /// Cancelling these ends all streams and commands.
    pub tasks: Tasks,
}

impl LocalNode {
    pub fn routes(&self) -> Router {
        Router::new()
            .route("/v1/local/counters", get(counters::read_local))
            .route("/v1/local/exec", post(exec::start_local))
            .route("/v1/local/facts", get(checks::read_local))
            .route("/v1/local/traffic/{app}/{since_us}", get(counters::recent_local))
            .route("/v1/local/tunnels", get(counters::local_tunnels))
            .route("/v1/local/variables", post(exec::local_variables))
            .with_state(self.clone())
            .merge(logs::routes("/v1/local/logs", LogReader::new(self.data_dir()), &self.tasks))
    }

    pub(crate) fn data_dir(&self) -> &Path {
        self.usage_reader.data_dir()
    }
}
