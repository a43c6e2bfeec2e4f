//! Records a trace for each slow store write, with the time spent in the queue, on disk and waiting
//! for other members.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use synod_api::SlowWriteTiming;
use synod_client::AdminClient;
use synod_otlp::platform::{WriteTimings, record_slow_writes};
use synod_store::Cluster;
use synod_telemetry::Telemetry;

/// Members buffer more slow writes than occur in one interval.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Polls the embedded member forever, or the members at `sockets` if there is none.
pub(crate) async fn run(cluster: Arc<dyn Cluster>, sockets: Vec<PathBuf>, telemetry: Telemetry) {
    // The end time of the newest recorded write, by member id.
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

/// Returns each member's recent slow writes, skipping unreachable members.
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
    let SlowWriteTiming { ended_us, queued_us, disk_us, members_us } = *write;
    WriteTimings { ended_us, queued_us, disk_us, members_us }
}
