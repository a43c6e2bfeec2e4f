//! Replaces the guessed callers of a call graph with the identities that the mesh saw.

use std::collections::BTreeMap;

use synod_api::{MeshReport, MeshVerdict};
use synod_mesh::IdentityKind;
use synod_spec::App;
use synod_view::{ObservedEdges, mesh_report};

use crate::call_graph::CallEdge;
use crate::call_node::CallNode;
use crate::console::Console;
use crate::display::{DisplayUnit, Quantity};
use crate::error::PageError;
use crate::mesh_mark::MeshMark;
use crate::traffic::{AppTraffic, TrafficStats};
use crate::window::TimeWindow;

/// Returns `None` unless the mesh sees the app's calls. It has no counts of the past.
pub(crate) async fn read(
    console: &Console,
    app: &App,
    window: TimeWindow,
) -> Result<Option<MeshReport>, PageError> {
    let observed = match &console.deps.cluster_view {
        _ if app.mesh.is_none() || !window.is_live => return Ok(None),
        Some(view) if view.is_kubernetes() => return Ok(None),
        Some(view) => view.mesh_edges().await,
        None => ObservedEdges { edges: console.deps.data_plane.mesh_edges(), ..Default::default() },
    };
    Ok(Some(mesh_report(&console.jobs, app, Some(observed)).await?))
}

/// Adds the mesh's edges to `calls`, and removes the edges that those make exact.
pub(crate) fn overlay(
    calls: &mut Vec<CallEdge>,
    app: &App,
    report: &MeshReport,
    traffic: &AppTraffic,
    window: TimeWindow,
) {
    let marks = marks(app, report, window);
    let is_replaced = |call: &CallEdge| {
        call.from == CallNode::Untraced
            || [&call.from, &call.to].iter().any(|node| matches!(node, CallNode::External(_)))
            || marks.keys().any(|(from, to)| traced_as(from) == call.from && *to == call.to)
    };
    let traced: Vec<_> = calls.extract_if(.., |call| is_replaced(call)).collect();
    let direct_callers = |target: &CallNode| {
        let passed = marks.iter().filter(|(_, mark)| mark.passed.count > 0);
        passed.filter(|((from, to), _)| to == target && !matches!(from, CallNode::Route(_))).count()
    };
    let counted = |service: &str, route: &str| -> Option<TrafficStats> {
        let series = traffic.sum(|name, through| (name, through) == (service, route));
        (series.total().requests > 0.0).then(|| traffic.stats(&series))
    };
    for ((from, to), mark) in &marks {
        let (stats, is_estimated) = match (from, to) {
            _ if mark.passed.count == 0 => (None, false),
            (CallNode::Route(route), CallNode::Service(name)) => (counted(name, route), false),
            (_, CallNode::Service(name)) if direct_callers(to) == 1 => (counted(name, ""), false),
            // Spans can only estimate a caller's share, so this shows failures and no rate.
            _ => {
                let find = |node| traced.iter().find(|it| it.from == node && it.to == *to);
                let stats = find(traced_as(from)).or_else(|| find(CallNode::Untraced));
                let stats = stats.and_then(|call| call.stats).filter(|stats| stats.failures > 0);
                let rate = Quantity(None, DisplayUnit::PerSecond);
                (stats.map(|stats| TrafficStats { rate, ..stats }), true)
            }
        };
        let service = [to, from].into_iter().find(|node| matches!(node, CallNode::Service(_)));
        let seen_in = service.map(CallNode::name).unwrap_or_default().to_owned();
        let (from, to, mesh) = (from.clone(), to.clone(), Some(mark.clone()));
        calls.push(CallEdge { from, to, stats, is_estimated, seen_in, mesh });
    }
    if calls.iter().any(|call| call.to == CallNode::Events) {
        let subscriptions = marks.keys().filter(|(from, _)| traced_as(from) == CallNode::Events);
        calls.extend(subscriptions.map(|(to, _)| CallEdge {
            from: CallNode::Events,
            to: to.clone(),
            stats: None,
            is_estimated: false,
            seen_in: String::new(),
            mesh: None,
        }));
    }
    calls.sort_by(|a, b| (&a.from, &a.to).cmp(&(&b.from, &b.to)));
    calls.dedup_by(|a, b| (&a.from, &a.to) == (&b.from, &b.to));
}

/// Sums the edges by caller and target. An allowed edge never expires, because one connection may
/// last for days.
fn marks(
    app: &App,
    report: &MeshReport,
    window: TimeWindow,
) -> BTreeMap<(CallNode, CallNode), MeshMark> {
    let mut marks = BTreeMap::<_, MeshMark>::new();
    for calls in &report.edges {
        let is_open = report.still_denies(calls) && calls.last_ms >= window.since_us / 1000;
        let to = match calls.is_egress() {
            true if calls.port.is_empty() => Some(CallNode::Host(calls.target.clone())),
            true => Some(CallNode::Host(format!("{}:{}", calls.target, calls.port))),
            false => node(app, &calls.target),
        };
        let Some(ends) = node(app, &calls.caller).zip(to) else { continue };
        if calls.verdict == MeshVerdict::Denied && !is_open {
            continue;
        }
        let mark = marks.entry(ends).or_default();
        if is_open {
            mark.reason.clone_from(&calls.reason);
        }
        match calls.verdict {
            MeshVerdict::Denied => mark.denied += calls.count,
            verdict => {
                if verdict == MeshVerdict::WouldDeny && is_open {
                    mark.would_deny += calls.count;
                }
                mark.passed.target.clone_from(&calls.target);
                mark.passed.count += calls.count;
                mark.passed.encrypted += calls.encrypted;
            }
        }
    }
    marks
}

/// Returns `None` for a part of the app that its manifest no longer has.
fn node(app: &App, identity: &str) -> Option<CallNode> {
    let local = match identity.split_once('/') {
        Some((owner, local)) if owner == app.name => local,
        Some(_) => return Some(CallNode::External(identity.to_owned())),
        None => return Some(CallNode::Host(identity.to_owned())),
    };
    let (kind, name) = IdentityKind::split(local)?;
    let name = name.to_owned();
    match kind {
        IdentityKind::Node => None,
        IdentityKind::Route => app.routes.contains_key(&name).then_some(CallNode::Route(name)),
        IdentityKind::Saga => app.sagas.contains_key(&name).then_some(CallNode::Saga(name)),
        IdentityKind::Service => {
            app.services.contains_key(&name).then_some(CallNode::Service(name))
        }
        IdentityKind::Subscription => {
            app.subscriptions.contains_key(&name).then_some(CallNode::Subscription(name))
        }
    }
}

/// Returns the node that stands for `node` in a graph that is built from spans.
fn traced_as(node: &CallNode) -> CallNode {
    match node {
        CallNode::Route(_) => CallNode::Gateway,
        CallNode::Subscription(_) => CallNode::Events,
        _ => node.clone(),
    }
}

#[cfg(test)]
mod tests {
    use synod_proxy::RecentTraffic;

    use synod_api::MeshCalls;

    use super::*;
    use crate::versions::tests::app_record;

    #[test]
    fn draws_identities_and_only_current_denials() {
        use MeshVerdict::{Allowed, Denied, WouldDeny};
        let app = app_record("ports.http = 'auto'\n[route.site]\nto = 'web'").app;
        let edges = [
            ("shop/route.site", "shop/web", Allowed, 1),
            ("blog/api", "shop/web", Denied, 9),
            ("node.old", "shop/web", Denied, 1),
            ("shop/gone", "shop/web", Allowed, 9),
            ("shop/web", "example.org", WouldDeny, 9),
        ];
        let edges = edges.map(|(caller, target, verdict, last_ms)| MeshCalls {
            caller: caller.into(),
            target: target.into(),
            port: "80".into(),
            verdict,
            count: 2,
            encrypted: 2,
            last_ms,
            lacks_rule: verdict != Allowed,
            ..MeshCalls::default()
        });
        let report = MeshReport { edges: edges.into(), ..MeshReport::default() };
        let window = TimeWindow { since_us: 5000, until_us: 300_005_000, is_live: true };
        let traffic = AppTraffic::new(window, &RecentTraffic::default(), &[]);
        let mut calls = crate::call_graph::edges(&app, &Default::default(), &traffic, &[]);
        overlay(&mut calls, &app, &report, &traffic, window);
        let actual = calls.iter().map(|call| {
            let mark = call.mesh.as_ref().unwrap();
            let text = mark.denial().map_or(mark.transport().to_owned(), |(_, text)| text);
            format!("{} {} {text}", call.from.name(), call.to.name())
        });
        let expected =
            ["site web encrypted", "web example.org:80 2 would deny", "blog/api web 2 denied"];
        assert_eq!(Vec::from_iter(actual), expected);
    }
}
