//! Sends a node's telemetry to every server. Each server has its own bounded queues, so one that is
//! slow or down gets a gap and delays no other.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use synod_otlp_proto::metrics::v1::metric::Data;
use synod_peers::Peers;
use synod_task::{TaskKind, Tasks};
use synod_telemetry::{IngestResult, OtlpBatch, Telemetry, TelemetrySource};
use tokio::sync::watch;

use crate::attributes::string_attribute;
use crate::destination::Destination;
use crate::forwarder::{Forwarder, encode_batch};
use crate::signal::OtlpSignal;

/// The resource attribute that names the node of origin.
const NODE_ATTRIBUTE: &str = "synod.node";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BatchClass {
    /// Also goes to the external backend.
    Exported,
    /// Synod's own metrics. Their separate queues keep a flood from displacing them.
    Measured,
}

impl BatchClass {
    pub(crate) const ALL: [Self; 2] = [Self::Exported, Self::Measured];

    /// Returns the part of a server's route before the signal's path.
    pub(crate) fn prefix(self) -> &'static str {
        match self {
            Self::Exported => "/v1/worker/telemetry",
            Self::Measured => "/v1/worker/measurements",
        }
    }
}

/// A server's destinations for the telemetry of all nodes.
#[derive(Clone)]
pub struct ServerTelemetry {
    pub store: Telemetry,
    /// The external backend, and whether this server is the one that exports to it.
    pub backend: Option<(Forwarder, watch::Receiver<bool>)>,
}

impl ServerTelemetry {
    pub(crate) fn accept(
        &self,
        class: BatchClass,
        node: &str,
        mut batch: OtlpBatch,
    ) -> IngestResult {
        set_attribute(&mut batch, NODE_ATTRIBUTE, node);
        match (class, &self.backend) {
            // Each node counts for itself, so its counters are separate series.
            (BatchClass::Measured, _) => label_points(&mut batch, node),
            (_, Some((backend, is_exporter))) if *is_exporter.borrow() => backend.forward(&batch),
            _ => {}
        }
        self.store.ingest(None, batch)
    }
}

/// A node's senders. Clones share their queues.
#[derive(Clone)]
pub struct ClusterTelemetry {
    peers: Peers,
    local: Option<ServerTelemetry>,
    /// By node id.
    queues: Arc<Mutex<BTreeMap<String, ServerQueues>>>,
}

struct ServerQueues {
    by_class: [Forwarder; 2],
    tasks: Tasks,
}

impl ClusterTelemetry {
    /// Sends until `tasks` are cancelled. `local` is set on a server.
    #[must_use]
    pub fn start(peers: Peers, local: Option<ServerTelemetry>, tasks: &Tasks) -> Self {
        let mut nodes = peers.directory().subscribe();
        let cluster = Self { peers, local, queues: Arc::default() };
        cluster.update_servers(tasks);
        let (follower, senders) = (cluster.clone(), tasks.clone());
        tasks.spawn(TaskKind::transient("telemetry-servers"), async move {
            while nodes.changed().await.is_ok() {
                follower.update_servers(&senders);
            }
        });
        cluster
    }

    fn update_servers(&self, tasks: &Tasks) {
        let mut servers = self.peers.directory().servers();
        servers.retain(|server| server.name != self.peers.name());
        let mut queues = self.queues.lock();
        let mut previous = std::mem::take(&mut *queues);
        for server in servers {
            let kept = previous.remove(&server.id).unwrap_or_else(|| {
                let tasks = tasks.child();
                let by_class = BatchClass::ALL.map(|class| {
                    let (peers, name) = (self.peers.clone(), server.name.clone());
                    Forwarder::spawn(
                        &Destination::Server { peers, name, prefix: class.prefix() },
                        &tasks,
                    )
                });
                ServerQueues { by_class, tasks }
            });
            queues.insert(server.id, kept);
        }
        previous.values().for_each(|removed| removed.tasks.cancel());
    }

    pub(crate) fn publish(
        &self,
        class: BatchClass,
        source: Option<&TelemetrySource>,
        mut batch: OtlpBatch,
    ) -> IngestResult {
        if let Some(TelemetrySource { app, service, instance }) = source {
            set_attribute(&mut batch, "service.namespace", app);
            set_attribute(&mut batch, "service.name", service);
            set_attribute(&mut batch, "service.instance.id", instance);
        }
        let (signal, bytes) = (OtlpSignal::from_batch(&batch), encode_batch(&batch));
        let mut is_queued = false;
        for queues in self.queues.lock().values() {
            is_queued |= queues.by_class[class as usize].enqueue(signal, &bytes);
        }
        match &self.local {
            Some(local) => local.accept(class, self.peers.name(), batch),
            None if is_queued => IngestResult::default(),
            None => IngestResult {
                rejected: signal.record_count(&bytes),
                reason: Some("telemetry arrives faster than the servers accept it".into()),
            },
        }
    }
}

fn label_points(batch: &mut OtlpBatch, node: &str) {
    let OtlpBatch::Metrics(resources) = batch else { return };
    let scopes = resources.iter_mut().flat_map(|resource| &mut resource.scope_metrics);
    for metric in scopes.flat_map(|scope| &mut scope.metrics) {
        let points: Vec<_> = match &mut metric.data {
            Some(Data::Gauge(data)) => {
                data.data_points.iter_mut().map(|point| &mut point.attributes).collect()
            }
            Some(Data::Sum(data)) => {
                data.data_points.iter_mut().map(|point| &mut point.attributes).collect()
            }
            Some(Data::Histogram(data)) => {
                data.data_points.iter_mut().map(|point| &mut point.attributes).collect()
            }
            _ => Vec::new(),
        };
        for attributes in points {
            attributes.push(string_attribute(NODE_ATTRIBUTE, node));
        }
    }
}

/// Replaces an attribute of every resource. An empty value removes it.
fn set_attribute(batch: &mut OtlpBatch, key: &str, text: &str) {
    let resources: Vec<_> = match batch {
        OtlpBatch::Logs(all) => all.iter_mut().map(|part| &mut part.resource).collect(),
        OtlpBatch::Metrics(all) => all.iter_mut().map(|part| &mut part.resource).collect(),
        OtlpBatch::Traces(all) => all.iter_mut().map(|part| &mut part.resource).collect(),
    };
    for resource in resources {
        let attributes = &mut resource.get_or_insert_default().attributes;
        attributes.retain(|attribute| attribute.key != key);
        if !text.is_empty() {
            // The store keeps only the first attributes of a large resource.
            attributes.insert(0, string_attribute(key, text));
        }
    }
}
