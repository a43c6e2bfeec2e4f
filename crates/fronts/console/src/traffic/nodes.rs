//! Sums the requests that each node of a cluster counted.

use std::collections::BTreeMap;

use synod_proxy::RecentTraffic;
use synod_telemetry::Series;
use synod_view::ClusterView;

use super::{AppTraffic, RequestTotals, read_stored};
use crate::console::Console;
use crate::error::PageError;
use crate::window::TimeWindow;

const NODE_ATTRIBUTE: &str = "synod.node";

/// Converts the nodes separately, because their counters are sampled and reset at different times.
pub(super) async fn read(
    console: &Console,
    view: &ClusterView,
    app: &str,
    window: TimeWindow,
    since_us: u64,
) -> Result<AppTraffic, PageError> {
    let recent = view.recent_traffic(app, since_us).await;
    let mut stored: BTreeMap<String, Vec<Series>> =
        recent.keys().map(|node| (node.clone(), Vec::new())).collect();
    for series in read_stored(console, app, window, window.until_us).await? {
        // Series without a node are from before this machine joined the cluster.
        let node = series.attributes.get(NODE_ATTRIBUTE).and_then(|node| node.as_str());
        stored.entry(node.unwrap_or(&console.deps.node).to_owned()).or_default().push(series);
    }
    let absent = RecentTraffic { since_us: window.until_us, ..RecentTraffic::default() };
    let mut sum = AppTraffic::new(window, &absent, &[]);
    for (node, stored) in stored {
        let part = AppTraffic::new(window, recent.get(&node).unwrap_or(&absent), &stored);
        sum.current_period_us = sum.current_period_us.max(part.current_period_us);
        for (route, series) in part.by_route {
            let total = sum.by_route.entry(route).or_default();
            total.current.add(&series.current, 1.0);
            total.steps.resize(window.steps(), RequestTotals::default());
            total.steps.iter_mut().zip(&series.steps).for_each(|(sum, step)| sum.add(step, 1.0));
        }
    }
    Ok(sum)
}
