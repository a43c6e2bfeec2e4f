//! Carries a dispatcher's in-memory status to the other servers.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_store::{BoxFuture, Position};

use crate::dispatcher::{DeliveryFailure, InFlightEvent, LiveStatus};
use crate::storage::{encode_checkpoint, parse_checkpoint};

/// Fetches [`Subscriptions::export_status`](crate::Subscriptions::export_status) for an app. Returns
/// `None` unless another server delivers the app's events, and no bytes if that one is unreachable.
pub type RemoteStatus = Arc<dyn Fn(&str) -> BoxFuture<'static, Option<Bytes>> + Send + Sync>;

#[derive(Serialize, Deserialize)]
struct ExportedStatus {
    name: String,
    on: Vec<String>,
    /// In its stored format.
    checkpoint: String,
    read_position: u64,
    open_count: u64,
    wait_reason: Option<String>,
    last_failure: Option<DeliveryFailure>,
    failures: BTreeMap<u64, DeliveryFailure>,
    in_flight: Vec<InFlightEvent>,
}

pub(crate) fn encode(statuses: Vec<LiveStatus>) -> Vec<u8> {
    let export = |status: LiveStatus| ExportedStatus {
        name: status.name,
        on: status.on,
        checkpoint: String::from_utf8_lossy(&encode_checkpoint(&status.checkpoint)).into(),
        read_position: status.read_position.get(),
        open_count: status.open_count,
        wait_reason: status.wait_reason,
        last_failure: status.last_failure,
        failures: status.failures.iter().map(|(at, failure)| (at.get(), failure.clone())).collect(),
        in_flight: status.in_flight,
    };
    let statuses: Vec<_> = statuses.into_iter().map(export).collect();
    serde_json::to_vec(&statuses).expect("statuses are valid JSON")
}

/// Omits unreadable statuses, for which callers use the stored checkpoints.
pub(crate) fn decode(bytes: &[u8]) -> Vec<LiveStatus> {
    let import = |status: ExportedStatus| {
        let failures = status.failures.into_iter();
        Some(LiveStatus {
            name: status.name,
            on: status.on,
            checkpoint: parse_checkpoint(status.checkpoint.as_bytes()).ok()?,
            read_position: Position::new(status.read_position),
            open_count: status.open_count,
            wait_reason: status.wait_reason,
            last_failure: status.last_failure,
            failures: Arc::new(
                failures.map(|(at, failure)| (Position::new(at), failure)).collect(),
            ),
            in_flight: status.in_flight,
        })
    };
    let statuses: Vec<ExportedStatus> = serde_json::from_slice(bytes).unwrap_or_default();
    statuses.into_iter().filter_map(import).collect()
}
