//! Starts the components of a single machine or a server: the control loop, the admin API, the
//! console and the telemetry store, beside the [node's own](super::node).

use std::net::Ipv4Addr;
use std::sync::Arc;

use anyhow::{Context, Result};
use synod_admission::{NodeAdmission, root_key_replicator};
use synod_alerts::AlertMonitor;
use synod_app::AppRelay;
use synod_blobs::BlobServer;
use synod_certificates::Certificates;
use synod_client::AdminClient;
use synod_console::Console;
use synod_controller::ControlKeyspace;
use synod_datadir::credentials::authority_file;
use synod_datadir::pending_down;
use synod_deploy::Deployer;
use synod_enroll::ServerMember;
use synod_http::{AdminApi, ClusterApi, HealthCheckFn};
use synod_jobs::{ControlLoop, ControlLoopOptions, Jobs};
use synod_logs::LogReader;
use synod_mesh_ca::MeshAuthority;
use synod_node_front::{NodeFrontOptions, ServerDeps, access_routes};
use synod_otlp::platform::call_tracer;
use synod_peers::NodeGrants;
use synod_proxy::{DataPlaneView, TrafficTotals};
use synod_registry::{AddressStore, Registry};
use synod_secrets::SecretStore;
use synod_serve::FrontListener;
use synod_sys::clock::now_ms;
use synod_task::TaskKind;
use synod_telemetry::Telemetry;
use synod_view::{ClusterView, PodView};

use super::admin_listeners::admin_servers;
use super::kubernetes::KubeServer;
use super::node::NodeComponents;
use super::{DaemonComponents, RoleComponents, StartContext};
use crate::gateway_credentials::{CredentialSource, CredentialSync};
use crate::store_handle::StoreHandle;
use crate::values::StoredValues;
use crate::{
    alerts, automation, console, events, measurements, otlp_backend, pod_ports, slow_writes,
    telemetry_sink, timeline,
};

pub(super) async fn start(context: &StartContext<'_>) -> Result<DaemonComponents> {
    let StartContext { data_dir, options, store_handle, .. } = *context;
    let StartContext { metrics, tasks, front_tasks, .. } = context;
    let StoreHandle { store, node, .. } = store_handle;
    let kube = KubeServer::open(context).await?;
    let (exposure, acme) = context.gateway_settings()?;
    let alert_settings = options.alerts.apply(data_dir)?;
    // Open telemetry first, because the data plane sends spans as soon as it connects.
    let telemetry =
        Telemetry::open(&data_dir.telemetry(), synod_telemetry::TelemetryOptions::default());
    let telemetry = telemetry.context("failed to open the telemetry store")?;
    let forwarder = otlp_backend::start(data_dir, options, tasks)?;
    let (sink, telemetry_routes) =
        telemetry_sink::start(store_handle, telemetry.clone(), forwarder, tasks);
    let tracer = call_tracer(sink.clone());
    let view = telemetry_sink::record_spans(context.data_plane_view(), sink.clone());
    let keyspace = ControlKeyspace::new(Arc::clone(store));
    let replicator =
        store_handle.peers.clone().map(|peers| root_key_replicator(Arc::clone(store), peers));
    let secrets = SecretStore::new(keyspace.clone(), data_dir.path()).with_replicator(replicator);
    let acme = if store_handle.peers.is_some() { acme.in_cluster() } else { acme };
    let certificates = Certificates::new(keyspace.clone(), secrets.clone(), acme);
    let run = certificates.run(node, tasks.child());
    tasks.spawn(TaskKind::long_running("certificates").graceful(), run);
    let mesh = kube.is_none().then(|| MeshAuthority::new(Arc::clone(store), secrets.clone()));
    let source =
        CredentialSource { secrets: secrets.clone(), certificates: certificates.clone(), mesh };
    let credentials = CredentialSync::new(store_handle, Some(source), view);
    let mut local = NodeComponents::start(context, &exposure, &credentials).await?;
    let api_tcp = match options.api_port {
        Some(port) => Some(FrontListener::tcp((Ipv4Addr::LOCALHOST, port).into()).await?),
        None => None,
    };
    let api_address = api_tcp.as_ref().and_then(FrontListener::address);
    local.info.api_port = api_address.map(|address| address.port());
    let NodeComponents { data_plane, info, environments, usage_reader, .. } = &local;
    let view = data_plane.view();

    pending_down::apply(data_dir, &Jobs::new(Arc::clone(store))).await?;
    let deployer = Deployer::new(keyspace, secrets.clone());
    let values = StoredValues(deployer.clone());
    let mut app_server = local.start_agent(context, Arc::new(values.clone())).await?;
    match &kube {
        Some(kube) => kube.start(context, &deployer),
        None => start_control_loop(context),
    }

    let relay = store_handle
        .peers
        .clone()
        .map(|peers| AppRelay::start(peers, Arc::clone(store), front_tasks));
    let (subscriptions, sagas) = events::start(
        store_handle,
        now_ms,
        tracer,
        data_plane.caller_key.clone(),
        relay.as_ref(),
        &app_server,
        tasks,
    )
    .await?;
    let sources = timeline::TimelineSources {
        control: deployer.control().clone(),
        store: Arc::clone(store),
        cluster: Arc::clone(&store_handle.cluster),
        data_dir: data_dir.path().to_owned(),
        keyspaces: subscriptions.keyspaces().clone(),
        sagas: sagas.clone(),
        view: Arc::clone(view),
        gateway_port: data_plane.port(),
    };
    timeline::start(sources, &telemetry, now_ms, tasks);
    let cluster = Arc::clone(&store_handle.cluster);
    let slow_writes = slow_writes::run(cluster, store_handle.sockets(), telemetry.clone());
    tasks.spawn(TaskKind::long_running("slow-writes"), slow_writes);
    let sampler =
        measurements::run(Arc::clone(view), usage_reader.clone(), sink.clone(), tasks.clone());
    tasks.spawn(TaskKind::long_running("measurements").graceful(), sampler);
    let pods = kube.as_ref().map(|kube| {
        Arc::new(PodView::new(
            kube.client.clone(),
            Jobs::new(Arc::clone(store)),
            front_tasks.clone(),
        )) as _
    });
    let cluster_view = store_handle
        .peers
        .as_ref()
        .map(|peers| ClusterView::new(local.local_node(context, peers), pods));
    let sources = automation::MeasurementSources {
        cluster: cluster_view.clone(),
        data_plane: Arc::clone(view),
        usage: usage_reader.clone(),
        subscriptions: subscriptions.clone(),
    };
    automation::start(node, deployer.clone(), sources, tasks);
    let console_deps = synod_console::ConsoleDeps {
        catalog: context.discovery.catalog(),
        cluster_view: cluster_view.clone(),
        deployer: deployer.clone(),
        data_dir: data_dir.path().to_owned(),
        node: node.clone(),
        store: Arc::clone(store),
        cluster: Arc::clone(&store_handle.cluster),
        member_reports: console::members_callback(store_handle),
        subscriptions: subscriptions.clone(),
        sagas: sagas.clone(),
        telemetry: telemetry.clone(),
        data_plane: Arc::clone(view),
        gateway_port: data_plane.port(),
        gateway_listen: data_plane.public_listeners().to_vec(),
        usages: usage_reader.clone(),
        caller_envs: environments.clone(),
        diagnose: console::diagnosis_callback(data_dir, front_tasks.clone()),
    };
    let mut extra_routes = synod_jaeger::router(telemetry.clone())
        .merge(values.routes(data_dir.path().to_owned()))
        .merge(telemetry_routes)
        .merge(local.local_routes(context));
    let mut server = None;
    if let Some(peers) = &store_handle.peers {
        // The routes that only a cluster's servers have.
        extra_routes = extra_routes.merge(crate::removal::routes(Arc::clone(store)));
        let cluster = Arc::clone(&store_handle.cluster);
        extra_routes =
            extra_routes.merge(synod_http::fleet_routes(Arc::clone(store), cluster, peers.clone()));
        let (grants, follow) = NodeGrants::watch(Arc::clone(store)).await?;
        tasks.spawn(TaskKind::long_running("node-grants"), follow);
        let releases = deployer.releases().clone();
        let blobs =
            BlobServer::start(data_dir.path(), peers.clone(), grants.clone(), releases, tasks)?;
        extra_routes = extra_routes.merge(blobs.routes()).merge(context.discovery.worker_routes());
        server = Some(ServerDeps {
            store: Arc::clone(store),
            cluster: Arc::clone(&store_handle.cluster),
            grants: grants.clone(),
            consul: context.discovery.keyspace(),
            deployer: deployer.clone(),
        });
        extra_routes = extra_routes.merge(access_routes(Arc::clone(store), peers.clone()));
        extra_routes = extra_routes.merge(synod_http::admission_routes(NodeAdmission {
            control: deployer.control().clone(),
            secrets: deployer.secrets().clone(),
            cluster: Arc::clone(&store_handle.cluster),
            member_authority: authority_file(ServerMember::new(data_dir)?.data_dir()),
        }));
    }
    let mut logs = LogReader::new(data_dir.path());
    if let Some(cluster_view) = &cluster_view {
        logs = cluster_view.log_reader();
        extra_routes = extra_routes.merge(cluster_view.routes());
        let record = timeline::nodes::run(Arc::clone(store), telemetry.clone());
        tasks.spawn(TaskKind::long_running("timeline-of-nodes"), record);
    }
    // Apps do not need the console, so its failure is not fatal.
    let console = Console::open(console_deps, front_tasks.clone()).map_err(anyhow::Error::from);
    match console.and_then(|console| Ok((console::listen(&console, data_dir)?, console))) {
        Ok(((server, port), console)) => {
            server.start(metrics, front_tasks);
            extra_routes = extra_routes.merge(console.api(port));
        }
        Err(error) => tracing::error!("failed to start the console: {error:#}"),
    }
    let version = env!("CARGO_PKG_VERSION");
    let api_deps = synod_http::AdminDependencies {
        catalog: context.discovery.catalog(),
        kube: kube.as_ref().map(|server| server.client.clone()),
        kube_metrics: kube.as_ref().map(|server| server.metrics.clone()),
        store: Arc::clone(store),
        cluster: ClusterApi::new(Arc::clone(&store_handle.cluster), version)
            .with_health_check(member_health_callback(store_handle)),
        jobs: Jobs::new(Arc::clone(store)),
        deployer,
        certificates,
        subscriptions,
        sagas,
        registry: Registry::new(Arc::clone(store)),
        logs,
        cluster_view,
        telemetry: telemetry.clone(),
        environments: environments.clone(),
        addresses: AddressStore::for_node(Arc::clone(store), node),
        daemon_info: info.clone(),
        gateway: Some(credentials),
        rejected_objects: local.rejected_callback(),
        request_stats: request_stats_callback(Arc::clone(view)),
        usage_reader: usage_reader.clone(),
        connections: metrics.clone(),
        extra_metrics: context.zookeeper.metrics_writer(),
        exits_when_idle: options.detached
            && store_handle.peers.is_none()
            && !context.discovery.is_enabled()
            && !context.zookeeper.is_enabled(),
        extra_routes,
    };
    let api = AdminApi::new(api_deps, front_tasks.clone());
    let mesh_view = Arc::clone(view);
    api.observe_mesh(move || mesh_view.mesh_edges());
    if let Some((relay, server)) = relay.zip(server.as_ref()) {
        api.app_api().join_cluster(relay, server.grants.clone());
    }
    if let Some(peers) = store_handle.peers.clone() {
        let port = NodeFrontOptions { peers, routes: api.unguarded_routes(), server };
        synod_node_front::serve(port, metrics, front_tasks).await?;
    }
    for server in admin_servers(&api, data_dir, api_tcp)? {
        server.start(metrics, front_tasks);
    }
    if let Some(settings) = alert_settings {
        let monitor = AlertMonitor::new(settings, data_dir.clone(), telemetry.clone());
        alerts::start(monitor, store_handle, front_tasks);
    }
    let otlp = synod_otlp::sink_router(sink);
    let front = api.app_api().front(app_server.tokens().clone(), otlp, synod_otlp::unauthenticated);
    if options.kubernetes.is_some() {
        let port =
            pod_ports::listen_app_api(store_handle, &secrets, app_server.tokens(), tasks).await?;
        app_server.serve_pods(front.clone(), port, metrics, front_tasks)?;
    }
    let app_runtime = app_server.serve(front, metrics, front_tasks);
    Ok(context.finish(local, RoleComponents::Control { api, telemetry }, Some(app_runtime)))
}

fn start_control_loop(StartContext { store_handle, tasks, .. }: &StartContext<'_>) {
    // The directory lock guarantees that only one process uses this holder name, so a daemon
    // that restarts after a crash need not wait for the previous epoch to expire.
    let options = ControlLoopOptions::new(store_handle.node.as_str(), now_ms);
    let control = ControlLoop::new(Arc::clone(&store_handle.store), options);
    let cancelled = tasks.child();
    let run = control.run(Box::pin(async move { cancelled.cancelled().await }));
    tasks.spawn(TaskKind::long_running("jobs-loop").graceful(), run);
}

/// Returns a callback for a server, whose member alone can query the other members.
fn member_health_callback(store_handle: &StoreHandle) -> Option<HealthCheckFn> {
    let socket = store_handle.sockets().pop().filter(|_| store_handle.peers.is_some())?;
    Some(Arc::new(move || {
        let member = AdminClient::for_cluster(&socket);
        Box::pin(async move { member.show_checkup().await.ok() })
    }))
}

fn request_stats_callback(
    view: Arc<DataPlaneView>,
) -> Arc<dyn Fn() -> TrafficTotals + Send + Sync> {
    Arc::new(move || view.traffic())
}
