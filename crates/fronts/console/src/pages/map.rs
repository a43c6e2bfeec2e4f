//! The map page, which draws the call graph.

use std::collections::BTreeSet;

use askama::Template;
use synod_spec::Kind;
use synod_sys::clock::now_us;

use super::services::{self, ServiceRow};
use crate::backlog::{self, Backlog, Backlogs};
use crate::call_graph::{self, CallEdge};
use crate::call_node::{CallNode, KnownAddresses};
use crate::console::Console;
use crate::display::Count;
use crate::frame::{PageFrame, PageResult, render};
use crate::layout::{Size, layout};
use crate::link::PageUrl;
use crate::mesh_graph;
use crate::mesh_mark::MeshMark;
use crate::traffic::{AppTraffic, TrafficStats};
use crate::window::MINUTE_US;

/// Maximum number of edges drawn, failing and busiest first. Self-calls are never drawn. The table
/// lists all edges.
const DRAWN_MAX: usize = 80;

#[derive(Template)]
#[template(path = "map.html")]
struct MapPage {
    frame: PageFrame,
    size: Size,
    nodes: Vec<MapNode>,
    edges: Vec<MapEdge>,
    /// Services with no known incoming or outgoing calls.
    isolated: Vec<ServiceRow>,
    /// The bounds of the time slider, in milliseconds.
    slider: (u64, u64),
    /// If the edges come from the mesh, a sentence about each node that did not respond.
    mesh: Option<Vec<String>>,
}

struct MapNode {
    corner: (f64, f64),
    name: String,
    note: String,
    tone: &'static str,
    is_service: bool,
    link: Option<PageUrl>,
}

struct MapEdge {
    from: String,
    to: String,
    stats: Option<TrafficStats>,
    is_estimated: bool,
    /// False for calls to Synod, which are too few among the sampled traces to estimate a rate.
    has_rate: bool,
    /// The number of events behind a blocked subscription.
    waiting: Option<Count>,
    mesh: Option<MeshMark>,
    link: PageUrl,
    /// The SVG path and the label's corner, if the edge is drawn.
    geometry: Option<(String, (f64, f64))>,
}

pub(super) async fn show(console: Console, frame: PageFrame) -> PageResult {
    frame.require_running_app()?;
    let app = console.jobs.app(&frame.app).await?;
    let traffic = AppTraffic::read(&console, &frame.app, frame.window).await?;
    let queries = call_graph::queries(&app, frame.window);
    let traces = console.query_telemetry(move |telemetry| telemetry.sample(&queries)).await?;
    let addresses = KnownAddresses::read(&console, &app).await?;
    let backlogs = backlog::read(&console, &frame.app).await?;
    let mut calls = call_graph::edges(&app, &addresses, &traffic, &traces);
    let mesh = mesh_graph::read(&console, &app, frame.window).await?;
    if let Some(report) = &mesh {
        mesh_graph::overlay(&mut calls, &app, report, &traffic, frame.window);
    }
    let mut hidden: Vec<_> = calls.extract_if(.., |call| call.from == call.to).collect();
    hidden.extend(split_off_hidden(&mut calls, &backlogs));
    let call_nodes: Vec<_> =
        BTreeSet::from_iter(calls.iter().flat_map(|call| [&call.from, &call.to]))
            .into_iter()
            .collect();
    let index_of = |node| call_nodes.binary_search(&node).expect("every edge endpoint is a node");
    let placed = layout(
        call_nodes.len(),
        &Vec::from_iter(calls.iter().map(|call| (index_of(&call.from), index_of(&call.to)))),
    );
    let rows = services::rows(&frame, &traffic, &backlogs);
    let nodes = call_nodes
        .iter()
        .zip(placed.nodes)
        .map(|(node, corner)| MapNode::new(node, corner, &frame, &rows));
    let nodes = nodes.collect();
    let geometry =
        placed.paths.into_iter().zip(placed.labels).map(Some).chain(std::iter::repeat(None));
    let edges = calls
        .iter()
        .chain(&hidden)
        .zip(geometry)
        .map(|(call, geometry)| MapEdge::new(call, backlog_of(call, &backlogs), geometry, &frame))
        .collect();
    let is_isolated = |row: &ServiceRow| {
        let is_long_running =
            app.services.get(&row.name).is_some_and(|service| service.kind == Kind::Service);
        is_long_running && !call_nodes.contains(&&CallNode::Service(row.name.clone()))
    };
    let isolated = rows.into_iter().filter(is_isolated).collect();
    let end_us = now_us().next_multiple_of(MINUTE_US);
    let start_us =
        (end_us - (60 * MINUTE_US).max(frame.window.length_us())).min(frame.window.until_us);
    render(&MapPage {
        frame,
        size: placed.size,
        nodes,
        edges,
        isolated,
        slider: (start_us / 1000, end_us / 1000),
        mesh: mesh.map(|report| report.missing_nodes.into_values().collect()),
    })
}

/// Keeps the `DRAWN_MAX` most important edges, in an order that does not depend on their
/// statistics, and returns the rest.
fn split_off_hidden(calls: &mut Vec<CallEdge>, backlogs: &Backlogs) -> Vec<CallEdge> {
    if calls.len() <= DRAWN_MAX {
        return Vec::new();
    }
    let weight = |call: &CallEdge| {
        let traffic =
            call.stats.map(|stats| (stats.failures, stats.rate.0.unwrap_or_default() as u64));
        let is_denied = call.mesh.as_ref().and_then(MeshMark::denial).is_some();
        let has_failed = traffic.is_some_and(|(failures, _)| failures > 0);
        (backlog_of(call, backlogs).is_some(), has_failed, is_denied, traffic)
    };
    calls.sort_by_key(|call| std::cmp::Reverse(weight(call)));
    let hidden = calls.split_off(DRAWN_MAX);
    calls.sort_by(|a, b| (&a.from, &a.to).cmp(&(&b.from, &b.to)));
    hidden
}

fn backlog_of<'a>(call: &CallEdge, backlogs: &'a Backlogs) -> Option<&'a Backlog> {
    match (&call.from, &call.to) {
        (CallNode::Events, CallNode::Service(name)) => backlogs.get(name),
        (CallNode::Subscription(subscription), CallNode::Service(name)) => {
            backlogs.get(name).filter(|backlog| backlog.subscription == *subscription)
        }
        _ => None,
    }
}

impl MapNode {
    fn new(node: &CallNode, corner: (f64, f64), frame: &PageFrame, rows: &[ServiceRow]) -> Self {
        let row = rows.iter().find(|row| *node == CallNode::Service(row.name.clone()));
        let (note, link) = match node {
            CallNode::Api => ("Synod's API".to_owned(), None),
            CallNode::Events => ("subscriptions".to_owned(), Some(frame.link("/events"))),
            CallNode::Gateway => ("routes".to_owned(), Some(frame.link("/gateway"))),
            CallNode::External(_) => ("outside the app".to_owned(), None),
            CallNode::Host(_) => ("outside the mesh".to_owned(), None),
            CallNode::Route(_) => ("route".to_owned(), Some(frame.link("/gateway"))),
            CallNode::Subscription(name) => {
                ("subscription".to_owned(), Some(frame.link("/subscription").with("name", name)))
            }
            CallNode::Saga(name) => {
                ("saga".to_owned(), Some(frame.link("/sagas").with("saga", name)))
            }
            CallNode::Service(name) if name == "gateway" && row.is_none() => {
                ("its own requests".to_owned(), Some(frame.link("/gateway")))
            }
            CallNode::Service(name) => {
                let note =
                    row.map(|row| format!("{} {}", row.badge.0, row.ready)).unwrap_or_default();
                (note, Some(frame.link("/service").with("name", name)))
            }
            CallNode::Untraced => ("no trace context".to_owned(), None),
        };
        let tone = row.map_or("", |row| row.badge.tone());
        Self { corner, name: node.name().to_owned(), note, tone, is_service: row.is_some(), link }
    }

    fn short_name(&self) -> String {
        let letters: Vec<_> = self.name.chars().collect();
        match letters.len() {
            ..=18 => self.name.clone(),
            // Keep the end, because long names may differ only there.
            count => letters[..9].iter().chain(&['…']).chain(&letters[count - 8..]).collect(),
        }
    }
}

impl MapEdge {
    fn new(
        call: &CallEdge,
        backlog: Option<&Backlog>,
        geometry: Option<(String, (f64, f64))>,
        frame: &PageFrame,
    ) -> Self {
        let has_failed = call.stats.is_some_and(|stats| stats.failures > 0);
        let link = match backlog {
            Some(backlog) => frame.link("/subscription").with("name", &backlog.subscription),
            None => frame
                .link("/traces")
                .with("service", &call.seen_in)
                .with("status", if has_failed { "error" } else { "" }),
        };
        Self {
            from: call.from.name().to_owned(),
            to: call.to.name().to_owned(),
            stats: call.stats,
            is_estimated: call.is_estimated,
            has_rate: matches!(call.to, CallNode::Service(_) | CallNode::External(_)),
            waiting: backlog.map(|backlog| Count(backlog.waiting)),
            mesh: call.mesh.clone(),
            link,
            geometry,
        }
    }

    fn tone(&self) -> &'static str {
        if let Some((tone, _)) = self.mesh.as_ref().and_then(MeshMark::denial) {
            return tone;
        }
        match self.stats {
            _ if self.waiting.is_some() => "bad",
            Some(stats) if stats.rate.is_nonzero() || stats.failures > 0 => stats.tone(),
            _ if self.mesh.is_some() => "",
            _ => "idle",
        }
    }

    /// Returns the two lines of the edge's label.
    fn label(&self) -> [String; 2] {
        let [first, second] = self.traffic_label();
        let Some(mesh) = &self.mesh else { return [first, second] };
        let first = match mesh.denial() {
            Some((_, text)) => text,
            None if first.is_empty() || first == "idle" => mesh.calls(),
            None => first,
        };
        [first, mesh.transport().to_owned()]
    }

    fn traffic_label(&self) -> [String; 2] {
        if let Some(waiting) = self.waiting {
            return [format!("{waiting} waiting"), "blocked".to_owned()];
        }
        let Some(stats) = self.stats else { return Default::default() };
        let prefix = if self.is_estimated { "≈ " } else { "" };
        let rate = if stats.rate.is_nonzero() {
            format!("{prefix}{}", stats.rate)
        } else {
            "idle".to_owned()
        };
        match stats.tone() {
            "" if !self.has_rate => Default::default(),
            _ if !self.has_rate => [format!("≈ {} failed", stats.failures), String::new()],
            "bad" => [format!("{} failed", stats.failed), format!("{rate} · {}", stats.p99)],
            "busy" => [rate, format!("{} failed before", stats.failures)],
            _ if stats.rate.is_nonzero() => [rate, format!("p99 {}", stats.p99)],
            _ => Default::default(),
        }
    }
}
