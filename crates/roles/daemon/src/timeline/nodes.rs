//! Records nodes that join, leave, are lost and return.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use synod_controller::RangeWatcher;
use synod_fleet::{Fleet, NodeSummary};
use synod_jobs::keys::NODES;
use synod_nodes::{NodeRecord, Scheduling};
use synod_store::{KeyRange, SYNOD, Store};
use synod_sys::clock::now_us;
use synod_telemetry::{Telemetry, TimelineEvent};

use super::COALESCE_INTERVAL;

pub(crate) async fn run(store: Arc<dyn Store>, telemetry: Telemetry) {
    let fleet = Fleet::new(Arc::clone(&store));
    let ranges = [NodeRecord::PREFIX, NODES].map(KeyRange::prefix);
    let mut watcher = RangeWatcher::new(store, SYNOD, ranges);
    let mut previous: Option<BTreeMap<String, NodeSummary>> = None;
    loop {
        let Ok(nodes) = fleet.nodes().await else {
            // Retry until the store has a quorum again.
            tokio::time::sleep(COALESCE_INTERVAL).await;
            continue;
        };
        let after = nodes.into_iter().map(|node| (node.record.name.clone(), node)).collect();
        let before = previous.as_ref().unwrap_or(&after);
        for name in BTreeSet::from_iter(before.keys().chain(after.keys())) {
            if let Some((kind, change)) = describe(before.get(name), after.get(name)) {
                let (at_us, kind, text) = (now_us(), kind.into(), format!("node {name} {change}"));
                telemetry.record_event(TimelineEvent { at_us, kind, text, ..Default::default() });
            }
        }
        previous = Some(after);
        while watcher.next().await.is_empty() {}
    }
}

/// Returns the kind of event, and a predicate for the node.
fn describe(
    before: Option<&NodeSummary>,
    after: Option<&NodeSummary>,
) -> Option<(&'static str, String)> {
    let Some(after) = after else { return Some(("node", "was removed".into())) };
    let Some(before) = before else {
        return Some(("node", format!("joined as a {}", after.record.role.as_str())));
    };
    let (kind, change) = match (before.live, after.live, after.record.scheduling) {
        (true, false, _) => ("node-lost", "is lost"),
        (false, true, _) => ("node-live", "is live"),
        _ if before.version != after.version => {
            return Some(("node", format!("now runs synod {}", after.version.as_ref()?)));
        }
        (.., scheduling) if scheduling == before.record.scheduling => return None,
        (.., Scheduling::Active) => ("node", "takes instances again"),
        (.., Scheduling::Cordoned) => ("node", "was cordoned"),
        (.., Scheduling::Draining) => ("node", "is draining"),
    };
    Some((kind, change.into()))
}
