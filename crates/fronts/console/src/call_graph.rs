//! Who calls whom, and how it goes.
//!
//! The gateway counts every request, and knows the route but not who asks at a service's own address. Those counts are
//! shared among the callers as the newest spans are: failed ones as the failed spans, the others as the others. A span
//! tells its caller by its parent, or by a path that a saga or a subscription of the manifest has.

use std::collections::{BTreeMap, HashMap, HashSet};

use synod_correlate::{SpanTree, details};
use synod_spec::{App, Kind, Listener, SagaAction};
use synod_telemetry::{Span, SpanStatus, Trace, TraceQuery};

use crate::display::{DisplayUnit, Quantity};
use crate::traffic::{AppTraffic, RequestSeries, RequestTotals, TrafficStats};
use crate::window::TimeWindow;

/// So many traces are looked at of each service, and as many failed ones.
const SAMPLE_SIZE: usize = 30;

/// What stands on the map.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CallNode {
    Gateway,
    Saga(String),
    Events,
    /// Callers that pass no trace on.
    Untraced,
    Service(String),
    /// What spans name as a server, and is no service of the app.
    External(String),
}

/// An edge of the map.
pub(crate) struct CallEdge {
    pub(crate) from: CallNode,
    pub(crate) to: CallNode,
    /// `None` for what the manifest says and no request shows.
    pub(crate) stats: Option<TrafficStats>,
    /// Whether the figures are shares by a sample of spans.
    pub(crate) is_estimated: bool,
    /// The service whose spans show it.
    pub(crate) seen_in: String,
}

/// What the sample has of an edge.
#[derive(Default)]
struct EdgeSample {
    /// When the traces began of the calls that went well, and of those that failed.
    calls_us: [Vec<u64>; 2],
    durations_us: Vec<u64>,
}

#[derive(Default)]
struct CallSample {
    /// By whom they were for, and by caller.
    incoming: BTreeMap<String, BTreeMap<CallNode, EdgeSample>>,
    /// Calls that no span answers, by who made them.
    outgoing: BTreeMap<String, BTreeMap<CallNode, EdgeSample>>,
    /// When the traces began in which a service has a span that went well, and one that failed; the newest first.
    traces_us: HashMap<String, [Vec<u64>; 2]>,
}

/// What finds the traces that [`edges`] wants.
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

/// The edges. `addresses` has the service at each `host:port`.
pub(crate) fn edges(
    app: &App,
    addresses: &HashMap<String, String>,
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
        };
        let routed = traffic.sum(|service, route| service == name && !route.is_empty());
        let has_route =
            app.routes.values().flat_map(|route| &route.to).any(|to| to.service == *name);
        if has_route || routed.total().requests > 0.0 {
            calls.push(call(CallNode::Gateway, traffic.stats(&routed), false));
        }
        let direct = traffic.sum(|service, route| service == name && route.is_empty());
        let callers = sample.incoming.remove(name).unwrap_or_default();
        let traces_us = sample.traces_us.remove(name).unwrap_or_default();
        if callers.len() > 1 {
            // Older traces were found for the sake of other services, and would make their shares too large.
            let since_us =
                traces_us.each_ref().map(|times| times.get(SAMPLE_SIZE - 1).copied().unwrap_or(0));
            let all = [0, 1].map(|outcome| {
                callers.values().map(|edge| edge.count_since(since_us)[outcome]).sum()
            });
            let share = |(from, edge): (CallNode, EdgeSample)| {
                call(from, edge.share(traffic, &direct, since_us, all), true)
            };
            calls.extend(callers.into_iter().map(share));
        } else if direct.total().requests > 0.0 {
            let from = callers.into_keys().next().unwrap_or(CallNode::Untraced);
            calls.push(call(from, traffic.stats(&direct), false));
        }
        for (to, edge) in sample.outgoing.remove(name).unwrap_or_default() {
            let (from, stats) =
                (CallNode::Service(name.clone()), Some(edge.estimate(traffic, &traces_us)));
            calls.push(CallEdge { from, to, stats, is_estimated: true, seen_in: name.clone() });
        }
    }
    add_declared(app, &mut calls);
    // What the gateway has counted comes before what a caller's spans tell of the same.
    calls.sort_by_key(|call| {
        (call.from.clone(), call.to.clone(), call.to != CallNode::Service(call.seen_in.clone()))
    });
    calls.dedup_by(|a, b| (&a.from, &a.to) == (&b.from, &b.to));
    calls
}

/// Adds who is to call whom by the manifest. `needs` tell less, and stand only where no caller is known.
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
    for (from, name) in declared {
        let to = CallNode::Service(name.clone());
        if !calls.iter().any(|call| call.from == from && call.to == to) {
            calls.push(CallEdge {
                from,
                to,
                stats: None,
                is_estimated: false,
                seen_in: name.clone(),
            });
        }
    }
}

/// Where Synod itself calls, and for whom.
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
    fn add(&mut self, app: &App, addresses: &HashMap<String, String>, trace: &Trace) {
        let tree = SpanTree::new(&trace.spans);
        let by_id: HashMap<_, _> = trace.spans.iter().map(|span| (span.span_id, span)).collect();
        let trace_us = trace.spans[0].start_us;
        let own = trace.spans.iter().filter(|span| span.app == app.name);
        for (service, is_error) in
            HashSet::<_>::from_iter(own.map(|span| (&span.service, span.is_error)))
        {
            self.traces_us.entry(service.clone()).or_default()[usize::from(is_error)]
                .push(trace_us);
        }
        for (index, span) in trace.spans.iter().enumerate() {
            if span.app != app.name {
                continue;
            }
            let parent = span.parent_id.and_then(|parent| by_id.get(&parent).copied());
            let is_request = span.kind == "server"
                && !parent.is_some_and(|parent| is_same_request(parent, span));
            if let Some(from) = caller(app, span, parent).filter(|_| is_request) {
                let edge = self.incoming.entry(span.service.clone()).or_default().entry(from);
                edge.or_default().add(span, trace_us);
            }
            let is_leaf_client = span.kind == "client" && tree.children(index).is_empty();
            if let Some(to) = callee(span, addresses).filter(|_| is_leaf_client) {
                let edge = self.outgoing.entry(span.service.clone()).or_default().entry(to);
                edge.or_default().add(span, trace_us);
            }
        }
    }
}

/// Whether a server's span is the one that a program made of the request for which the gateway made `parent`.
fn is_same_request(parent: &Span, span: &Span) -> bool {
    let path = |span: &Span| details::first_attribute(&span.attributes, &["url.path"]);
    (&parent.app, &parent.service, &*parent.kind) == (&span.app, &span.service, "server")
        && path(span).is_none_or(|own| Some(own) == path(parent))
}

/// Who asked at a service's own address. Nobody for a request by a route, or when the parent is missing.
fn caller(app: &App, span: &Span, parent: Option<&Span>) -> Option<CallNode> {
    if span.attributes.contains_key("synod.route") {
        return None;
    }
    if let Some(parent) = parent {
        return Some(match parent.app == app.name {
            true => CallNode::Service(parent.service.clone()),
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

/// Whom a client's span asks.
fn callee(span: &Span, addresses: &HashMap<String, String>) -> Option<CallNode> {
    let attribute = |names: &[&str]| details::first_attribute(&span.attributes, names);
    let from_url = || {
        Some(
            attribute(&["url.full", "http.url"])?.split('/').nth(2)?.rsplit('@').next()?.to_owned(),
        )
    };
    let named = attribute(&["server.address", "net.peer.name"]).map(|host| {
        attribute(&["server.port", "net.peer.port"])
            .map_or(host.clone(), |port| format!("{host}:{port}"))
    });
    let address =
        named.or_else(from_url).map(|address| address.replace("localhost:", "127.0.0.1:"));
    match address.as_ref().and_then(|address| addresses.get(address)) {
        Some(service) => Some(CallNode::Service(service.clone())),
        None => address
            .or_else(|| attribute(&["peer.service", "db.system.name", "db.system"]))
            .map(CallNode::External),
    }
}

impl EdgeSample {
    fn add(&mut self, span: &Span, trace_us: u64) {
        self.calls_us[usize::from(span.is_error)].push(trace_us);
        self.durations_us.push(span.duration_us);
    }

    /// How many calls went well and failed in the traces that began at these times or later.
    fn count_since(&self, since_us: [u64; 2]) -> [f64; 2] {
        [0, 1].map(|outcome| {
            self.calls_us[outcome].iter().filter(|at_us| **at_us >= since_us[outcome]).count()
                as f64
        })
    }

    /// Its part of what the gateway has counted, of which the sample has `all` since these times.
    fn share(
        self,
        traffic: &AppTraffic,
        series: &RequestSeries,
        since_us: [u64; 2],
        all: [f64; 2],
    ) -> TrafficStats {
        let own = self.count_since(since_us);
        let part = |counts: &RequestTotals| {
            let counted = [counts.requests - counts.failed, counts.failed];
            [0, 1].map(|outcome| {
                if all[outcome] > 0.0 {
                    counted[outcome] * own[outcome] / all[outcome]
                } else {
                    0.0
                }
            })
        };
        // A rare caller may have no share of the newest traces, and has made at least the calls that were seen.
        let (now, observed) =
            (part(&series.current), self.count_since([traffic.current_period().start; 2]));
        self.into_stats(
            traffic,
            [0, 1].map(|outcome| now[outcome].max(observed[outcome])),
            part(&series.total())[1],
        )
    }

    /// Calls that nobody has counted, as often as they are in the newest traces of their caller.
    fn estimate(self, traffic: &AppTraffic, traces_us: &[Vec<u64>; 2]) -> TrafficStats {
        let now = traffic.current_period();
        let counts = [0, 1].map(|outcome| {
            match traces_us[outcome]
                .get(SAMPLE_SIZE - 1)
                .filter(|oldest_us| **oldest_us > now.start)
            {
                Some(oldest_us) => {
                    let sampled_us = (traces_us[outcome][0] - oldest_us).max(1000);
                    self.count_since([oldest_us + 1; 2])[outcome] * (now.end - now.start) as f64
                        / sampled_us as f64
                }
                None => self.count_since([now.start; 2])[outcome],
            }
        });
        self.into_stats(traffic, counts, 0.0)
    }

    fn into_stats(
        mut self,
        traffic: &AppTraffic,
        [succeeded, failed]: [f64; 2],
        failures: f64,
    ) -> TrafficStats {
        let mut now = RequestTotals::default();
        (now.requests, now.failed) = (succeeded + failed, failed);
        let stats = traffic
            .stats_from_totals(&now, failures.max(failed).max(self.calls_us[1].len() as f64));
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
    use crate::settings::tests::record;
    use crate::window::SECOND_US;

    const NOW_US: u64 = 6000 * SECOND_US;

    /// A trace of so many seconds ago whose spans are each a part of the one before: service, kind and attributes.
    fn trace(ago: u64, is_error: bool, spans: &[(&str, &str, Value)]) -> Trace {
        let spans = spans.iter().enumerate().map(|(index, (service, outcome, attributes))| {
            json!({
                "span_id": format!("{:016x}", index + 1), "parent_id": (index > 0).then(|| format!("{index:016x}")),
                "app": "shop", "service": service, "instance": "", "name": "GET /", "kind": outcome,
                "start_us": NOW_US - ago * SECOND_US, "duration_us": 1, "is_error": is_error, "attributes": attributes,
            })
        });
        let trace =
            json!({ "trace_id": "ab".repeat(16), "spans": Vec::from_iter(spans), "is_cut": false });
        serde_json::from_value(trace).unwrap()
    }

    #[test]
    fn splits_counts_among_callers_and_estimates_external_calls() {
        let app = record("[service.cart]\nrun = 'x'\n[service.worker]\nrun = 'x'").app;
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
            // The span of the gateway and that of an SDK are one request; one with another path is another.
            trace(3, false, &[server_span("web", "/"), server_span("web", "/")]),
            trace(4, true, &[("web", "internal", json!({})), server_span("web", "/self")]),
        ];
        traces.extend((1..=15).map(|ago| trace(ago, true, &query)));
        let calls = edges(&app, &HashMap::new(), &traffic, &traces);
        let actual = calls.iter().map(|call| {
            let stats = call.stats.unwrap();
            format!("{:?} {:?} {} {}", call.from, call.to, stats.rate, stats.failed)
        });
        let expect = [
            r#"Untraced Service("web") 1/s 0%"#,
            r#"Service("cart") Service("web") 2/s 0%"#,
            r#"Service("web") Service("web") 1/s 100%"#,
            r#"Service("worker") Outside("db:5432") 0.5/s 100%"#,
        ];
        assert_eq!(Vec::from_iter(actual), expect);
    }
}
