//! Waits for the end of a drain.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::Result;
use synod_client::AdminClient;
use synod_fleet::{NodeInstance, NodeSummary};
use synod_jobs::AppStatus;
use synod_nodes::Scheduling;
use synod_operation::{Failure, FailureKind, kind_of};
use synod_term::Terminal;

use super::view;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits until the movable instances have left the node, and those that were ready `before` the
/// drain have ready replacements.
pub(super) async fn wait(
    client: &AdminClient,
    terminal: &Terminal,
    before: &NodeSummary,
    timeout: Duration,
) -> Result<NodeSummary> {
    let (started, name) = (Instant::now(), &before.record.name);
    let mut shown = Vec::new();
    loop {
        let node = client.show_node(name).await?;
        let moving = node.instances.iter().filter(|instance| !instance.stays);
        let mut moving: Vec<_> = moving.map(view::instance).collect();
        let verb = if moving.is_empty() { "has stopped" } else { "still runs" };
        if moving.is_empty() {
            moving = unfinished_moves(client, before).await?;
        }
        if moving.is_empty() {
            return Ok(node);
        } else if node.record.scheduling != Scheduling::Draining {
            let message = format!("another command ended the drain of node {name}");
            return Err(Failure::new(FailureKind::Conflict, message).into());
        } else if started.elapsed() > timeout {
            let message = format!(
                "node {name} {verb} {}; the drain continues until `synod node uncordon {name}`",
                moving.join(", ")
            );
            return Err(Failure::new(FailureKind::Unreachable, message).into());
        }
        let new = moving.iter().filter(|line| !shown.contains(*line));
        new.for_each(|line| terminal.info(&format!("moving {line}")));
        shown = moving;
        // The API has no watch on nodes.
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Describes the instances that were ready, and whose replacements are not.
async fn unfinished_moves(client: &AdminClient, before: &NodeSummary) -> Result<Vec<String>> {
    let moved: Vec<_> = before.instances.iter().filter(|it| it.ready && !it.stays).collect();
    let apps: BTreeSet<_> = moved.iter().map(|it| it.app.as_str()).collect();
    let mut lines = Vec::new();
    for app in apps {
        let status = match client.app(app).show().await {
            Err(error) if kind_of(&error) == FailureKind::NotFound => continue,
            result => result?,
        };
        let own = moved.iter().filter(|old| old.app == app);
        lines.extend(own.filter_map(|old| unfinished_move(&status, old)));
    }
    Ok(lines)
}

/// Returns `None` if `old` has a ready replacement, or gets none, like a daemon.
fn unfinished_move(status: &AppStatus, old: &NodeInstance) -> Option<String> {
    let service = status.services.iter().find(|service| service.name == old.service)?;
    let successors = service.serving_instances().filter(|report| {
        let slot_prefix = format!("{}-{}-", service.name, report.instance.slot);
        report.instance.id != old.id && old.id.starts_with(&slot_prefix)
    });
    let mut states: Vec<_> = successors.map(|report| report.state_and_reason(service)).collect();
    if states.iter().any(|(state, _)| matches!(*state, "ready" | "done")) {
        return None;
    }
    let (state, reason) = states.pop()?;
    let reason = reason.as_deref().unwrap_or(state);
    Some(format!("{}/{} (its replacement is not ready: {reason})", old.app, old.id))
}
