//! Builds an app's call graph, with request statistics per edge.
//!
//! The gateway counts every request and knows its route. Services call each other through service
//! addresses, and for these the gateway does not know the caller. It counts them per callee, and
//! this module divides the counts among the callers in proportion to the newest spans, separately
//! for failed and successful requests. A span's caller is identified by its parent, or by a path
//! that belongs to a saga or subscription in the manifest.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use synod_correlate::{SpanTree, details};
use synod_spec::{App, Kind, Listener, SagaAction};
use synod_telemetry::{Span, SpanStatus, Trace, TraceQuery};

use crate::call_node::{CallNode, KnownAddresses};
use crate::display::{DisplayUnit, Quantity};
use crate::mesh_mark::MeshMark;
use crate::traffic::{AppTraffic, RequestSeries, RequestTotals, TrafficStats};
use crate::window::TimeWindow;

/// Number of successful traces, and of failed traces, sampled per service.
const SAMPLE_SIZE: usize = 30;

pub(crate) struct CallEdge {
    pub(crate) from: CallNode,
    pub(crate) to: CallNode,
    /// `None` for an edge that is declared in the manifest but has no observed requests.
    pub(crate) stats: Option<TrafficStats>,
    /// Whether `stats` is estimated from sampled spans.
    pub(crate) is_estimated: bool,
    /// The service whose spans show this edge.
    pub(crate) seen_in: String,
    pub(crate) mesh: Option<MeshMark>,
}

/// The sampled calls of one edge.
#[derive(Default)]
struct EdgeSample {
    /// Trace start times of the calls, as `[successful, failed]`.
    calls_us: [Vec<u64>; 2],
    durations_us: Vec<u64>,
}

#[derive(Default)]
struct CallSample {
    /// Keyed by callee, then by caller.
    incoming: BTreeMap<String, BTreeMap<CallNode, EdgeSample>>,
    /// Calls that bypass the gateway, keyed by caller, then by callee.
    outgoing: BTreeMap<String, BTreeMap<CallNode, EdgeSample>>,
    /// Per service, the start times of traces with a `[successful, failed]` span of that service,
    /// newest first.
    traces_us: HashMap<String, [Vec<u64>; 2]>,
}

/// Returns the queries that sample traces for [`edges`].
pub(crate) fn queries(app: &App, window: TimeWindow) -> Vec<TraceQuery> {
    let query = |service: &String, status| TraceQuery {
        app: Some(app.name.clone()),
        service: Some(service.clone()),
        status: Some(status),
        since_us: Some(window.since_us),
        until_us: Some(window.until_us),
        limit: SAMPLE_SIZE,
        ..TraceQuery::default()
    };
    app.services
        .keys()
        .flat_map(|name| [query(name, SpanStatus::Ok), query(name, SpanStatus::Error)])
        .collect()
}

/// Builds the graph's edges.
pub(crate) fn edges(
    app: &App,
    addresses: &KnownAddresses,
    traffic: &AppTraffic,
    traces: &[Trace],
) -> Vec<CallEdge> {
    let mut sample = CallSample::default();
    let mut newest: Vec<_> = traces.iter().filter(|trace| !trace.spans.is_empty()).collect();
    newest.sort_by_key(|trace| std::cmp::Reverse(trace.spans[0].start_us));
    newest.into_iter().for_each(|trace| sample.add(app, addresses, trace));
    let mut calls = Vec::new();
    for name in app.services.keys() {
        let call = |from, stats, is_estimated| CallEdge {
            from,
            to: CallNode::Service(name.clone()),
            stats: Some(stats),
            is_estimated,
            seen_in: name.clone(),
            mesh: None,
        };
        let routed = traffic.sum(|service, route| service == name && !route.is_empty());
        let has_route = app.routes.values().any(|route| route.service_names().contains(&**name));
        if has_route || routed.total().requests > 0.0 {
            calls.push(call(CallNode::Gateway, traffic.stats(&routed), false));
        }
        let direct = traffic.sum(|service, route| service == name && route.is_empty());
        let callers = sample.incoming.remove(name).unwrap_or_default();
        let traces_us = sample.traces_us.remove(name).unwrap_or_default();
        if callers.len() > 1 {
            // Older traces were sampled for other services, and would inflate those callers'
            // shares.
            let since_us =
                traces_us.each_ref().map(|times| times.get(SAMPLE_SIZE - 1).copied().unwrap_or(0));
            let sampled_total = [0, 1].map(|outcome| {
                callers.values().map(|edge| edge.count_since(since_us)[outcome]).sum()
            });
            let share = |(from, edge): (CallNode, EdgeSample)| {
                call(from, edge.share(traffic, &direct, since_us, sampled_total), true)
            };
            calls.extend(callers.into_iter().map(share));
        } else if direct.total().requests > 0.0 {
            let from = callers.into_keys().next().unwrap_or(CallNode::Untraced);
            calls.push(call(from, traffic.stats(&direct), false));
        }
        for (to, edge) in sample.outgoing.remove(name).unwrap_or_default() {
            let (from, stats) =
                (CallNode::Service(name.clone()), Some(edge.estimate(traffic, &traces_us)));
            calls.push(CallEdge {
                from,
                to,
                stats,
                is_estimated: true,
                seen_in: name.clone(),
                mesh: None,
            });
        }
    }
    add_declared(app, &mut calls);
    // Of duplicate edges, prefer the gateway's count to an estimate from the caller's spans.
    calls.sort_by_key(|call| {
        (call.from.clone(), call.to.clone(), call.to != CallNode::Service(call.seen_in.clone()))
    });
    calls.dedup_by(|a, b| (&a.from, &a.to) == (&b.from, &b.to));
    calls
}

/// Adds the edges that the manifest declares. `needs` is weaker evidence, so it is used only where
/// the caller is unknown.
fn add_declared(app: &App, calls: &mut Vec<CallEdge>) {
    let mut declared: Vec<_> = listeners(app).map(|(from, to)| (from, &to.service)).collect();
    let is_long_running =
        |name: &String| app.services.get(name).is_some_and(|service| service.kind == Kind::Service);
    for service in app.services.values().filter(|service| is_long_running(&service.name)) {
        for needed in
            service.needs.iter().map(|need| &need.service).filter(|needed| is_long_running(needed))
        {
            let to = CallNode::Service(needed.clone());
            let callers: Vec<_> =
                calls.iter().filter(|call| call.to == to).map(|call| &call.from).collect();
            let is_unknown =
                callers.is_empty() && !listeners(app).any(|(_, to)| to.service == *needed);
            if is_unknown || callers.contains(&&CallNode::Untraced) {
                declared.push((CallNode::Service(service.name.clone()), needed));
            }
        }
    }
    let to_services = declared.into_iter().map(|(from, to)| (from, CallNode::Service(to.clone())));
    for (from, to) in to_services.chain(saga_edges(app)) {
        let seen_in = if let CallNode::Service(name) = &to { name.clone() } else { String::new() };
        if !calls.iter().any(|call| call.from == from && call.to == to) {
            calls.push(CallEdge {
                from,
                to,
                stats: None,
                is_estimated: false,
                seen_in,
                mesh: None,
            });
        }
    }
}

/// Returns the edges from events to the sagas that they start, and from sagas to the events and
/// sagas of their steps.
fn saga_edges(app: &App) -> Vec<(CallNode, CallNode)> {
    let mut edges = Vec::new();
    for saga in app.sagas.values() {
        let node = || CallNode::Saga(saga.name.clone());
        edges.extend(saga.on.is_some().then(|| (CallNode::Events, node())));
        edges.extend(saga.steps.iter().filter_map(|step| match &step.action {
            SagaAction::Publish(_) => Some((node(), CallNode::Events)),
            SagaAction::Saga(name) => Some((node(), CallNode::Saga(name.clone()))),
            _ => None,
        }));
    }
    edges
}

/// Returns the endpoints that Synod calls for sagas and subscriptions, each with its calling node.
fn listeners(app: &App) -> impl Iterator<Item = (CallNode, &Listener)> {
    let saga_targets = app.sagas.values().flat_map(|saga| {
        let listeners = saga.steps.iter().flat_map(|step| {
            let call = if let SagaAction::Call(to) = &step.action { Some(to) } else { None };
            call.into_iter().chain(&step.undo)
        });
        listeners.map(|to| (CallNode::Saga(saga.name.clone()), to))
    });
    let subscribers =
        app.subscriptions.values().filter_map(|subscription| subscription.to.as_ref());
    saga_targets.chain(subscribers.map(|to| (CallNode::Events, to)))
}

impl CallSample {
    fn add(&mut self, app: &App, addresses: &KnownAddresses, trace: &Trace) {
        let tree = SpanTree::new(&trace.spans);
        let by_id: HashMap<_, _> = trace.spans.iter().map(|span| (span.span_id, span)).collect();
        let trace_us = trace.spans[0].start_us;
        let app_spans = trace.spans.iter().filter(|span| span.app == app.name);
        for (service, is_error) in
            HashSet::<_>::from_iter(app_spans.map(|span| (&span.service, span.is_error)))
        {
            self.traces_us.entry(service.clone()).or_default()[usize::from(is_error)]
                .push(trace_us);
        }
        for (index, span) in trace.spans.iter().enumerate() {
            if span.app != app.name || CallNode::of_attempt(span).is_some() {
                continue;
            }
            let parent = span.parent_id.and_then(|parent| by_id.get(&parent).copied());
            let is_request = span.kind == "server"
                && !parent.is_some_and(|parent| is_same_request(parent, span));
            if let Some(from) = caller(app, span, parent).filter(|_| is_request) {
                let edge = self.incoming.entry(span.service.clone()).or_default().entry(from);
                edge.or_default().add(span, trace_us);
            }
            let children = tree.children(index).iter().map(|child| &trace.spans[*child]);
            self.add_outgoing(app, addresses, span, &Vec::from_iter(children), trace_us);
        }
    }

    /// Adds the calls of `span` that the gateway does not count.
    fn add_outgoing(
        &mut self,
        app: &App,
        addresses: &KnownAddresses,
        span: &Span,
        children: &[&Span],
        trace_us: u64,
    ) {
        let edges = self.outgoing.entry(span.service.clone()).or_default();
        let callee = (span.kind == "client").then(|| addresses.callee(span)).flatten();
        if let Some(to) = &callee
            && children.iter().all(|child| CallNode::of_attempt(child).is_some())
        {
            edges.entry(to.clone()).or_default().add(span, trace_us);
        }
        // Without a client span that names the target, only the work that a call caused shows it.
        if matches!(callee, None | Some(CallNode::Api)) {
            for to in
                BTreeSet::from_iter(children.iter().filter_map(|child| entry_point(app, child)))
            {
                edges.entry(to).or_default().calls_us[0].push(trace_us);
            }
        }
    }
}

/// Returns whether `span` is an SDK's server span for the same request as the gateway's span
/// `parent`.
fn is_same_request(parent: &Span, span: &Span) -> bool {
    let path = |span: &Span| details::first_attribute(&span.attributes, &["url.path"]);
    (&parent.app, &parent.service, &*parent.kind) == (&span.app, &span.service, "server")
        && path(span).is_none_or(|span_path| Some(span_path) == path(parent))
}

/// Returns the caller of a service address, or `None` if the request came through a route or its
/// parent span is missing.
fn caller(app: &App, span: &Span, parent: Option<&Span>) -> Option<CallNode> {
    if span.attributes.contains_key("synod.route") {
        return None;
    }
    if let Some(parent) = parent {
        return Some(match parent.app == app.name {
            true => CallNode::of_attempt(parent)
                .unwrap_or_else(|| CallNode::Service(parent.service.clone())),
            false => CallNode::External(format!("{}/{}", parent.app, parent.service)),
        });
    }
    let path = details::first_attribute(&span.attributes, &["url.path"]).unwrap_or_default();
    let is_target =
        |to: &Listener| to.service == span.service && to.path.split('?').next() == Some(&path);
    let declared =
        listeners(app).find(|(_, to)| is_target(to)).filter(|_| span.name.starts_with("POST"));
    declared.map(|(node, _)| node).or(span.parent_id.is_none().then_some(CallNode::Untraced))
}

/// Returns what a service called to cause the saga step or delivery `attempt`.
fn entry_point(app: &App, attempt: &Span) -> Option<CallNode> {
    let attribute =
        |name| details::first_attribute(&attempt.attributes, &[name]).unwrap_or_default();
    match CallNode::of_attempt(attempt)? {
        // A saga caused these, but they continue the trace of the service that started it.
        CallNode::Events if is_published_by_saga(app, &attribute("synod.event.type")) => None,
        CallNode::Saga(_) if attribute("synod.saga").contains(',') => None,
        CallNode::Saga(name) if app.sagas.get(&name).is_some_and(|saga| saga.on.is_some()) => {
            Some(CallNode::Events)
        }
        node => Some(node),
    }
}

fn is_published_by_saga(app: &App, kind: &str) -> bool {
    let mut steps = app.sagas.values().flat_map(|saga| &saga.steps);
    kind.starts_with("synod.saga.")
        || steps
            .any(|step| matches!(&step.action, SagaAction::Publish(published) if published == kind))
}

impl EdgeSample {
    fn add(&mut self, span: &Span, trace_us: u64) {
        self.calls_us[usize::from(span.is_error)].push(trace_us);
        self.durations_us.push(span.duration_us);
    }

    /// Counts the `[successful, failed]` calls in traces that started at or after `since_us`.
    fn count_since(&self, since_us: [u64; 2]) -> [f64; 2] {
        [0, 1].map(|outcome| {
            self.calls_us[outcome].iter().filter(|at_us| **at_us >= since_us[outcome]).count()
                as f64
        })
    }

    /// Returns this edge's share of the gateway's counts. `sampled_total` is the sampled total over
    /// all callers since `since_us`.
    fn share(
        self,
        traffic: &AppTraffic,
        series: &RequestSeries,
        since_us: [u64; 2],
        sampled_total: [f64; 2],
    ) -> TrafficStats {
        let sampled_calls = self.count_since(since_us);
        let share_of = |counts: &RequestTotals| {
            let counted = [counts.requests - counts.failed, counts.failed];
            [0, 1].map(|outcome| {
                if sampled_total[outcome] > 0.0 {
                    counted[outcome] * sampled_calls[outcome] / sampled_total[outcome]
                } else {
                    0.0
                }
            })
        };
        // A rare caller may be absent from the newest traces, but it made at least the observed
        // calls.
        let (current, observed) =
            (share_of(&series.current), self.count_since([traffic.current_period().start; 2]));
        self.into_stats(
            traffic,
            [0, 1].map(|outcome| current[outcome].max(observed[outcome])),
            share_of(&series.total())[1],
        )
    }

    /// Estimates calls that bypass the gateway from their frequency in the caller's newest traces.
    fn estimate(self, traffic: &AppTraffic, traces_us: &[Vec<u64>; 2]) -> TrafficStats {
        let period = traffic.current_period();
        let counts = [0, 1].map(|outcome| {
            match traces_us[outcome]
                .get(SAMPLE_SIZE - 1)
                .filter(|oldest_us| **oldest_us > period.start)
            {
                Some(oldest_us) => {
                    let sampled_us = (traces_us[outcome][0] - oldest_us).max(1000);
                    self.count_since([oldest_us + 1; 2])[outcome]
                        * (period.end - period.start) as f64
                        / sampled_us as f64
                }
                None => self.count_since([period.start; 2])[outcome],
            }
        });
        let observed = self.count_since([period.start; 2]);
        self.into_stats(traffic, [0, 1].map(|outcome| counts[outcome].max(observed[outcome])), 0.0)
    }

    fn into_stats(
        mut self,
        traffic: &AppTraffic,
        [succeeded, failed]: [f64; 2],
        failures: f64,
    ) -> TrafficStats {
        let mut current = RequestTotals::default();
        (current.requests, current.failed) = (succeeded + failed, failed);
        let stats = traffic
            .stats_from_totals(&current, failures.max(failed).max(self.calls_us[1].len() as f64));
        self.durations_us.sort_unstable();
        let percentile = |percent: usize| {
            let duration_us = self.durations_us.get(self.durations_us.len() * percent / 100);
            Quantity(duration_us.map(|us| *us as f64), DisplayUnit::Micros)
        };
        TrafficStats { p50: percentile(50), p99: percentile(99), ..stats }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use synod_proxy::{RecentTraffic, RouteStats};

    use super::*;
    use crate::versions::tests::app_record;
    use crate::window::SECOND_US;

    const NOW_US: u64 = 6000 * SECOND_US;

    /// Builds a trace from `ago` seconds ago. Each `(service, kind, attributes)` is a child span of
    /// the previous one.
    fn trace(ago: u64, is_error: bool, spans: &[(&str, &str, Value)]) -> Trace {
        let spans = spans.iter().enumerate().map(|(index, (service, kind, attributes))| {
            json!({
                "span_id": format!("{:016x}", index + 1), "parent_id": (index > 0).then(|| format!("{index:016x}")),
                "app": "shop", "service": service, "instance": "", "name": "GET /", "kind": kind,
                "start_us": NOW_US - ago * SECOND_US, "duration_us": 1, "is_error": is_error, "attributes": attributes,
            })
        });
        let trace =
            json!({ "trace_id": "ab".repeat(16), "spans": Vec::from_iter(spans), "is_cut": false });
        serde_json::from_value(trace).unwrap()
    }

    #[test]
    fn splits_counts_among_callers_and_estimates_external_calls() {
        let app = app_record("[service.cart]\nrun = 'x'\n[service.worker]\nrun = 'x'").app;
        let responses = [(200, 90), (500, 30)].into();
        let slices = [(
            NOW_US - 10 * SECOND_US,
            vec![RouteStats { service: "shop/web".into(), responses, ..RouteStats::default() }],
        )];
        let window =
            TimeWindow { since_us: NOW_US - 300 * SECOND_US, until_us: NOW_US, is_live: true };
        let traffic =
            AppTraffic::new(window, &RecentTraffic { since_us: 0, slices: slices.into() }, &[]);
        let server_span = |service, path: &str| (service, "server", json!({ "url.path": path }));
        let query = [("worker", "client", json!({ "server.address": "db", "server.port": 5432 }))];
        let mut traces = vec![
            trace(1, false, &[server_span("cart", "/"), server_span("web", "/")]),
            trace(2, false, &[server_span("cart", "/"), server_span("web", "/")]),
            // The gateway's span and an SDK's span with the same path count as one request. A span
            // with another path is a separate request.
            trace(3, false, &[server_span("web", "/"), server_span("web", "/")]),
            trace(4, true, &[("web", "internal", json!({})), server_span("web", "/self")]),
        ];
        traces.extend((1..=15).map(|ago| trace(ago, true, &query)));
        let calls = edges(&app, &KnownAddresses::default(), &traffic, &traces);
        let actual = calls.iter().map(|call| {
            let stats = call.stats.unwrap();
            format!("{:?} {:?} {} {}", call.from, call.to, stats.rate, stats.failed)
        });
        let expect = [
            r#"Untraced Service("web") 1/s 0%"#,
            r#"Service("cart") Service("web") 2/s 0%"#,
            r#"Service("web") Service("web") 1/s 100%"#,
            r#"Service("worker") External("db:5432") 0.5/s 100%"#,
        ];
        assert_eq!(Vec::from_iter(actual), expect);
    }
}
