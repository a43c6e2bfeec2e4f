//! Logs, commands, usage and problems of instances that are Kubernetes Pods.

mod exec;
mod feed;
mod logs;
mod problems;
mod usage;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::routing::{get, post};
use futures_util::future::BoxFuture;
use synod_agent::InstanceUsage;
use synod_jobs::{AppStatus, InstanceReport, Jobs};
use synod_kube::{KubeClient, KubeError};
use synod_task::Tasks;
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::PodSource;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Finds an instance's Pod in the store, and reads the rest from the API server.
#[derive(Clone)]
pub struct PodView {
    kube: KubeClient,
    jobs: Jobs,
    tasks: Tasks,
    usage: Arc<Mutex<usage::UsageLedger>>,
}

impl PodView {
    /// Cancelling `tasks` ends all commands.
    #[must_use]
    pub fn new(kube: KubeClient, jobs: Jobs, tasks: Tasks) -> Self {
        Self { kube, jobs, tasks, usage: Arc::default() }
    }
}

impl PodSource for PodView {
    fn instance_usage(&self) -> BoxFuture<'_, Vec<InstanceUsage>> {
        Box::pin(self.read_usage())
    }

    fn routes(&self) -> Router {
        Router::new()
            .route("/v1/view/exec/{node}", post(exec::start))
            .route("/v1/view/pods", get(problems::read))
            .route("/v1/view/variables/{node}", post(exec::variables))
            .with_state(self.clone())
    }
}

impl fmt::Debug for PodView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PodView").finish_non_exhaustive()
    }
}

/// Returns each Pod's newest instance.
fn instances_by_pod(app: AppStatus) -> BTreeMap<String, InstanceReport> {
    let reports =
        app.services.into_iter().flat_map(|it| it.instances.into_iter().chain(it.exited_runs));
    reports.filter_map(|report| Some((report.status.as_ref()?.pod.clone()?, report))).collect()
}

async fn with_timeout<T>(
    request: impl Future<Output = Result<T, KubeError>>,
) -> Result<T, KubeError> {
    let result = timeout(RESPONSE_TIMEOUT, request).await;
    result.map_err(|_| KubeError::Transport("the request timed out".into()))?
}
