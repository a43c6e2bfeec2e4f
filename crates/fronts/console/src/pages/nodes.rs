//! The nodes page, which lists a cluster's machines with their instances and data.

use std::sync::Arc;

use askama::Template;
use synod_api::NodeCheckParams;
use synod_fleet::{Fleet, NodeSummary};

use crate::console::Console;
use crate::display::{DisplayUnit, Quantity, StatusLabel};
use crate::error::PageError;
use crate::frame::{PageFrame, PageResult, render};

#[derive(Template)]
#[template(path = "nodes.html")]
struct NodesPage {
    frame: PageFrame,
    rows: Vec<NodeRow>,
    is_kubernetes: bool,
}

struct NodeRow {
    node: NodeSummary,
    badge: StatusLabel,
    ready: usize,
    cores: String,
    memory: [Quantity; 2],
    free_disk: Quantity,
}

pub(super) async fn show(console: Console, frame: PageFrame) -> PageResult {
    let Some(view) = &console.deps.cluster_view else {
        let text = "This machine belongs to no cluster. `synod cluster init` starts one.";
        return Err(PageError::not_found(text));
    };
    if frame.store_error.is_some() {
        frame.require_running_app()?;
    }
    let nodes = Fleet::new(Arc::clone(&console.deps.store)).nodes().await?;
    let facts = view.check_nodes(&NodeCheckParams { ports: false }).await.nodes;
    let bytes = |bytes: Option<u64>| Quantity(bytes.map(|it| it as f64), DisplayUnit::Bytes);
    let row = |node: NodeSummary| {
        let facts = facts.get(&node.record.name);
        let state = if node.live && facts.is_none() { "unreachable" } else { node.state() };
        let cores = node.cpu_millis.map(|total| {
            format!("{} of {}", node.reserved_cpu_millis as f64 / 1e3, total as f64 / 1e3)
        });
        NodeRow {
            badge: StatusLabel::new(state),
            ready: node.instances.iter().filter(|instance| instance.ready).count(),
            cores: cores.unwrap_or_default(),
            memory: [Some(node.reserved_memory_bytes), node.memory_bytes].map(bytes),
            free_disk: bytes(facts.and_then(|facts| Some(facts.disk?.0))),
            node,
        }
    };
    let mut rows: Vec<_> = nodes.into_iter().map(row).collect();
    rows.sort_by_key(|row| row.badge.rank());
    render(&NodesPage { frame, rows, is_kubernetes: view.is_kubernetes() })
}
