//! Keeps a trace of each slow write to the store: how long it waited for its turn, for the disk and for other members.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use synod_api::SlowWriteTiming;
use synod_client::AdminClient;
use synod_otlp::platform::{WriteTimings, record_slow_writes};
use synod_store::Cluster;
use synod_telemetry::Telemetry;

/// Members remember more than come in that time.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Asks for ever, in the place of a store that can't tell itself the members at these sockets.
pub(crate) async fn run(cluster: Arc<dyn Cluster>, sockets: Vec<PathBuf>, telemetry: Telemetry) {
    // Until when each member has told, by its id.
    let mut recorded_until: BTreeMap<String, u64> = BTreeMap::new();
    loop {
        for (member, writes) in fetch_slow_writes(&*cluster, &sockets).await {
            let newest = recorded_until.entry(member.clone()).or_default();
            let new_writes: Vec<_> =
                writes.iter().filter(|write| write.ended_us > *newest).map(timings).collect();
            *newest = new_writes.iter().map(|write| write.ended_us).max().unwrap_or(*newest);
            record_slow_writes(&telemetry, &member, &new_writes);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The slow writes that each member knows of. One that does not answer is asked again later.
async fn fetch_slow_writes(
    cluster: &dyn Cluster,
    sockets: &[PathBuf],
) -> Vec<(String, Vec<SlowWriteTiming>)> {
    if let Some(metrics) = cluster.metrics() {
        let writes = metrics.slow_writes.into_iter().map(SlowWriteTiming::from).collect();
        return vec![(String::new(), writes)];
    }
    let mut found = Vec::new();
    for socket in sockets {
        if let Ok(status) = AdminClient::for_cluster(socket).show_status().await {
            found.push((status.id, status.slow_writes));
        }
    }
    found
}

fn timings(write: &SlowWriteTiming) -> WriteTimings {
    let SlowWriteTiming { ended_us, queued_us: turn_us, disk_us, members_us } = *write;
    WriteTimings { ended_us, queued_us: turn_us, disk_us, members_us }
}
