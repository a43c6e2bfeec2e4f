//! Runs the loop for rollouts, autoscaling and scheduled tasks, and supplies its measurements.

use std::sync::Arc;

use synod_agent::UsageReader;
use synod_automation::{AutomationLoop, LoadReading, Measurements, RolloutReading};
use synod_deploy::Deployer;
use synod_events::Subscriptions;
use synod_jobs::ControlLoopOptions;
use synod_proxy::DataPlaneView;
use synod_spec::App;
use synod_store::BoxFuture;
use synod_sys::clock::now_ms;
use synod_task::{TaskKind, Tasks};
use synod_view::ClusterView;

pub(crate) struct MeasurementSources {
    /// In a cluster, this replaces `data_plane` and `usage`.
    pub(crate) cluster: Option<ClusterView>,
    pub(crate) data_plane: Arc<DataPlaneView>,
    pub(crate) usage: UsageReader,
    pub(crate) subscriptions: Subscriptions,
}

pub(crate) fn start(node: &str, deployer: Deployer, sources: MeasurementSources, tasks: &Tasks) {
    let (options, shutdown) = (ControlLoopOptions::new(node, now_ms), tasks.child());
    let automation = AutomationLoop { deployer, measurements: Arc::new(sources), options };
    let run = automation.run(Box::pin(async move { shutdown.cancelled().await }));
    tasks.spawn(TaskKind::long_running("automation").graceful(), run);
}

impl Measurements for MeasurementSources {
    fn rollouts(&self) -> BoxFuture<'_, RolloutReading> {
        Box::pin(async {
            let (samples, missing) = match &self.cluster {
                Some(cluster) => cluster.rollout_samples().await,
                None => (self.data_plane.rollout_samples(), Default::default()),
            };
            RolloutReading { samples, missing: missing.into_keys().collect() }
        })
    }

    fn load(&self) -> BoxFuture<'_, LoadReading> {
        Box::pin(async {
            let mut reading = LoadReading::default();
            let (traffic, instances) = if let Some(cluster) = &self.cluster {
                let counters = cluster.counters().await;
                reading.missing.extend(counters.missing.into_keys());
                (counters.traffic, counters.instances)
            } else {
                let reader = self.usage.clone();
                let usage = tokio::task::spawn_blocking(move || reader.read()).await;
                let running = usage.ok().and_then(Result::ok).map(|(_, running)| running);
                (self.data_plane.traffic(), running.unwrap_or_default())
            };
            for stats in traffic.services {
                *reading.requests.entry(stats.service.clone()).or_default() += stats.requests();
            }
            reading
                .cpu
                .extend(instances.into_iter().map(|it| ((it.app, it.instance), it.usage.cpu)));
            reading
        })
    }

    fn lag<'a>(&'a self, app: &'a App, service: &'a str) -> BoxFuture<'a, Option<u64>> {
        Box::pin(async move {
            let statuses = self.subscriptions.list(app).await.ok()?;
            let lags = statuses.iter().filter_map(|status| {
                let target = app.subscriptions.get(&status.name)?.to.as_ref()?;
                (target.service == service).then_some(status.lag)
            });
            Some(lags.sum())
        })
    }
}
