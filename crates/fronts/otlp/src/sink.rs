//! The destinations of a node's telemetry.

use synod_telemetry::{IngestResult, OtlpBatch, Telemetry, TelemetrySource};

use crate::cluster::{BatchClass, ClusterTelemetry};
use crate::forwarder::Forwarder;

#[derive(Clone)]
pub enum TelemetrySink {
    /// The daemon's own store, and its external backend.
    Local(Telemetry, Option<Forwarder>),
    /// Every server of the cluster.
    Cluster(ClusterTelemetry),
}

impl TelemetrySink {
    /// Stores a batch, and exports it to the external backend.
    pub(crate) fn ingest(
        &self,
        source: Option<&TelemetrySource>,
        batch: OtlpBatch,
    ) -> IngestResult {
        match self {
            Self::Local(telemetry, forwarder) => {
                if let Some(forwarder) = forwarder {
                    forwarder.forward(&batch);
                }
                telemetry.ingest(source, batch)
            }
            Self::Cluster(cluster) => cluster.publish(BatchClass::Exported, source, batch),
        }
    }

    /// Stores Synod's own metrics, which backends scrape from `/metrics` instead.
    pub(crate) fn measure(&self, source: &TelemetrySource, batch: OtlpBatch) -> IngestResult {
        match self {
            Self::Local(telemetry, _) => telemetry.ingest(Some(source), batch),
            Self::Cluster(cluster) => cluster.publish(BatchClass::Measured, Some(source), batch),
        }
    }
}
