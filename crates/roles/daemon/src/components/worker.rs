//! Starts the components of a worker: the [node's own](super::node), and their links to the servers.

use std::sync::Arc;

use anyhow::Result;
use synod_app::AppRelay;
use synod_jobs::Jobs;
use synod_node_front::{NodeFrontOptions, WorkerValues};
use synod_otlp::{ClusterTelemetry, TelemetrySink};
use synod_peers::Peers;
use synod_task::TaskKind;

use super::node::NodeComponents;
use super::{DaemonComponents, RoleComponents, StartContext};
use crate::gateway_credentials::CredentialSync;
use crate::worker_api::{NodeState, WorkerApi};
use crate::{measurements, telemetry_sink};

pub(super) async fn start(context: &StartContext<'_>, peers: &Peers) -> Result<DaemonComponents> {
    let StartContext { data_dir, store_handle, metrics, front_tasks, .. } = context;
    let (exposure, _) = context.gateway_settings()?;
    let (store, tasks) = (&store_handle.store, &context.tasks);
    let sink = TelemetrySink::Cluster(ClusterTelemetry::start(peers.clone(), None, tasks));
    let view = telemetry_sink::record_spans(context.data_plane_view(), sink.clone());
    let credentials = CredentialSync::new(store_handle, None, view);
    let local = NodeComponents::start(context, &exposure, &credentials).await?;

    let values = WorkerValues::new(peers.clone());
    let app_server = local.start_agent(context, Arc::new(values)).await?;
    let view = Arc::clone(local.data_plane.view());
    let sampler = measurements::run(view, local.usage_reader.clone(), sink.clone(), tasks.clone());
    tasks.spawn(TaskKind::long_running("measurements").graceful(), sampler);
    let front = AppRelay::start(peers.clone(), Arc::clone(store), front_tasks).front(
        app_server.tokens().clone(),
        Jobs::new(Arc::clone(store)),
        synod_otlp::sink_router(sink),
        synod_otlp::unauthenticated,
    );
    let app_runtime = Some(app_server.serve(front, metrics, front_tasks));

    let local_routes = local.local_routes(context);
    let port =
        NodeFrontOptions { peers: peers.clone(), routes: local_routes.clone(), server: None };
    synod_node_front::serve(port, metrics, front_tasks).await?;
    let api = WorkerApi::new(NodeState::Working, local.health_callback());
    api.server(data_dir, local_routes, front_tasks)?.start(metrics, front_tasks);
    Ok(context.finish(local, RoleComponents::Worker(api), app_runtime))
}
