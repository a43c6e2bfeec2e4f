//! Who calls whom, and how it goes.
//!
//! The gateway counts every request, and knows the route but not who asks at a service's own address. Those counts are
//! shared among the callers as the newest spans are: failed ones as the failed spans, the others as the others. A span
//! tells its caller by its parent, or by a path that a saga or a subscription of the manifest has.

use std::collections::{BTreeMap, HashMap, HashSet};

use synod_correlate::{SpanTree, details};
use synod_spec::{App, Kind, Listener, SagaAction};
use synod_telemetry::{Span, SpanStatus, Trace, TraceQuery};

use crate::figure::{Figure, Unit};
use crate::traffic::{Counts, Course, Figures, Traffic};
use crate::window::Window;

/// So many traces are looked at of each service, and as many failed ones.
const SAMPLE: usize = 30;

/// What stands on the map.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Party {
    Gateway,
    Saga(String),
    Events,
    /// Callers that pass no trace on.
    Untraced,
    Service(String),
    /// What spans name as a server, and is no service of the app.
    Outside(String),
}

/// An edge of the map.
pub(crate) struct Call {
    pub(crate) from: Party,
    pub(crate) to: Party,
    /// `None` for what the manifest says and no request shows.
    pub(crate) figures: Option<Figures>,
    /// Whether the figures are shares by a sample of spans.
    pub(crate) is_estimated: bool,
    /// The service whose spans show it.
    pub(crate) seen_in: String,
}

/// What the sample has of an edge.
#[derive(Default)]
struct Seen {
    /// When the traces began of the calls that went well, and of those that failed.
    calls_us: [Vec<u64>; 2],
    durations_us: Vec<u64>,
}

#[derive(Default)]
struct Sample {
    /// By whom they were for, and by caller.
    incoming: BTreeMap<String, BTreeMap<Party, Seen>>,
    /// Calls that no span answers, by who made them.
    outgoing: BTreeMap<String, BTreeMap<Party, Seen>>,
    /// When the traces began in which a service has a span that went well, and one that failed; the newest first.
    traces_us: HashMap<String, [Vec<u64>; 2]>,
}

/// What finds the traces that [`calls`] wants.
pub(crate) fn queries(app: &App, window: Window) -> Vec<TraceQuery> {
    let query = |service: &String, status| TraceQuery {
        app: Some(app.name.clone()),
        service: Some(service.clone()),
        status: Some(status),
        since_us: Some(window.since_us),
        until_us: Some(window.until_us),
        limit: SAMPLE,
        ..TraceQuery::default()
    };
    app.services
        .keys()
        .flat_map(|name| [query(name, SpanStatus::Ok), query(name, SpanStatus::Error)])
        .collect()
}

/// The edges. `addresses` has the service at each `host:port`.
pub(crate) fn calls(
    app: &App,
    addresses: &HashMap<String, String>,
    traffic: &Traffic,
    traces: &[Trace],
) -> Vec<Call> {
    let mut sample = Sample::default();
    let mut newest: Vec<_> = traces.iter().filter(|trace| !trace.spans.is_empty()).collect();
    newest.sort_by_key(|trace| std::cmp::Reverse(trace.spans[0].start_us));
    newest.into_iter().for_each(|trace| sample.add(app, addresses, trace));
    let mut calls = Vec::new();
    for name in app.services.keys() {
        let call = |from, figures, is_estimated| Call {
            from,
            to: Party::Service(name.clone()),
            figures: Some(figures),
            is_estimated,
            seen_in: name.clone(),
        };
        let routed = traffic.sum(|service, route| service == name && !route.is_empty());
        let has_route =
            app.routes.values().flat_map(|route| &route.to).any(|to| to.service == *name);
        if has_route || routed.all().requests > 0.0 {
            calls.push(call(Party::Gateway, traffic.figures(&routed), false));
        }
        let direct = traffic.sum(|service, route| service == name && route.is_empty());
        let callers = sample.incoming.remove(name).unwrap_or_default();
        let traces_us = sample.traces_us.remove(name).unwrap_or_default();
        if callers.len() > 1 {
            // Older traces were found for the sake of other services, and would make their shares too large.
            let since_us =
                traces_us.each_ref().map(|times| times.get(SAMPLE - 1).copied().unwrap_or(0));
            let all =
                [0, 1].map(|kind| callers.values().map(|seen| seen.since(since_us)[kind]).sum());
            let share = |(from, seen): (Party, Seen)| {
                call(from, seen.share(traffic, &direct, since_us, all), true)
            };
            calls.extend(callers.into_iter().map(share));
        } else if direct.all().requests > 0.0 {
            let from = callers.into_keys().next().unwrap_or(Party::Untraced);
            calls.push(call(from, traffic.figures(&direct), false));
        }
        for (to, seen) in sample.outgoing.remove(name).unwrap_or_default() {
            let (from, figures) =
                (Party::Service(name.clone()), Some(seen.estimate(traffic, &traces_us)));
            calls.push(Call { from, to, figures, is_estimated: true, seen_in: name.clone() });
        }
    }
    add_declared(app, &mut calls);
    // What the gateway has counted comes before what a caller's spans tell of the same.
    calls.sort_by_key(|call| {
        (call.from.clone(), call.to.clone(), call.to != Party::Service(call.seen_in.clone()))
    });
    calls.dedup_by(|one, other| (&one.from, &one.to) == (&other.from, &other.to));
    calls
}

/// Adds who is to call whom by the manifest. `needs` tell less, and stand only where no caller is known.
fn add_declared(app: &App, calls: &mut Vec<Call>) {
    let mut declared: Vec<_> = listeners(app).map(|(from, to)| (from, &to.service)).collect();
    let runs_on =
        |name: &String| app.services.get(name).is_some_and(|service| service.kind == Kind::Service);
    for service in app.services.values().filter(|service| runs_on(&service.name)) {
        for needed in
            service.needs.iter().map(|need| &need.service).filter(|needed| runs_on(needed))
        {
            let to = Party::Service(needed.clone());
            let callers: Vec<_> =
                calls.iter().filter(|call| call.to == to).map(|call| &call.from).collect();
            let is_unknown =
                callers.is_empty() && !listeners(app).any(|(_, to)| to.service == *needed);
            if is_unknown || callers.contains(&&Party::Untraced) {
                declared.push((Party::Service(service.name.clone()), needed));
            }
        }
    }
    for (from, name) in declared {
        let to = Party::Service(name.clone());
        if !calls.iter().any(|call| call.from == from && call.to == to) {
            calls.push(Call {
                from,
                to,
                figures: None,
                is_estimated: false,
                seen_in: name.clone(),
            });
        }
    }
}

/// Where Synod itself calls, and for whom.
fn listeners(app: &App) -> impl Iterator<Item = (Party, &Listener)> {
    let of_sagas = app.sagas.values().flat_map(|saga| {
        let listeners = saga.steps.iter().flat_map(|step| {
            let call = if let SagaAction::Call(to) = &step.action { Some(to) } else { None };
            call.into_iter().chain(&step.undo)
        });
        listeners.map(|to| (Party::Saga(saga.name.clone()), to))
    });
    let told = app.subscriptions.values().filter_map(|subscription| subscription.to.as_ref());
    of_sagas.chain(told.map(|to| (Party::Events, to)))
}

impl Sample {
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
        for (number, span) in trace.spans.iter().enumerate() {
            if span.app != app.name {
                continue;
            }
            let parent = span.parent_id.and_then(|parent| by_id.get(&parent).copied());
            let is_request = span.kind == "server"
                && !parent.is_some_and(|parent| is_same_request(parent, span));
            if let Some(from) = caller(app, span, parent).filter(|_| is_request) {
                let seen = self.incoming.entry(span.service.clone()).or_default().entry(from);
                seen.or_default().add(span, trace_us);
            }
            let is_unanswered = span.kind == "client" && tree.children(number).is_empty();
            if let Some(to) = server(span, addresses).filter(|_| is_unanswered) {
                let seen = self.outgoing.entry(span.service.clone()).or_default().entry(to);
                seen.or_default().add(span, trace_us);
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
fn caller(app: &App, span: &Span, parent: Option<&Span>) -> Option<Party> {
    if span.attributes.contains_key("synod.route") {
        return None;
    }
    if let Some(parent) = parent {
        return Some(match parent.app == app.name {
            true => Party::Service(parent.service.clone()),
            false => Party::Outside(format!("{}/{}", parent.app, parent.service)),
        });
    }
    let path = details::first_attribute(&span.attributes, &["url.path"]).unwrap_or_default();
    let is_there =
        |to: &Listener| to.service == span.service && to.path.split('?').next() == Some(&path);
    let ours =
        listeners(app).find(|(_, to)| is_there(to)).filter(|_| span.name.starts_with("POST"));
    ours.map(|(party, _)| party).or(span.parent_id.is_none().then_some(Party::Untraced))
}

/// Whom a client's span asks.
fn server(span: &Span, addresses: &HashMap<String, String>) -> Option<Party> {
    let said = |names: &[&str]| details::first_attribute(&span.attributes, names);
    let of_url =
        || Some(said(&["url.full", "http.url"])?.split('/').nth(2)?.rsplit('@').next()?.to_owned());
    let named = said(&["server.address", "net.peer.name"]).map(|host| {
        said(&["server.port", "net.peer.port"])
            .map_or(host.clone(), |port| format!("{host}:{port}"))
    });
    let address = named.or_else(of_url).map(|address| address.replace("localhost:", "127.0.0.1:"));
    match address.as_ref().and_then(|address| addresses.get(address)) {
        Some(service) => Some(Party::Service(service.clone())),
        None => address
            .or_else(|| said(&["peer.service", "db.system.name", "db.system"]))
            .map(Party::Outside),
    }
}

impl Seen {
    fn add(&mut self, span: &Span, trace_us: u64) {
        self.calls_us[usize::from(span.is_error)].push(trace_us);
        self.durations_us.push(span.duration_us);
    }

    /// How many calls went well and failed in the traces that began at these times or later.
    fn since(&self, since_us: [u64; 2]) -> [f64; 2] {
        [0, 1].map(|kind| {
            self.calls_us[kind].iter().filter(|at_us| **at_us >= since_us[kind]).count() as f64
        })
    }

    /// Its part of what the gateway has counted, of which the sample has `all` since these times.
    fn share(
        self,
        traffic: &Traffic,
        course: &Course,
        since_us: [u64; 2],
        all: [f64; 2],
    ) -> Figures {
        let own = self.since(since_us);
        let part = |counts: &Counts| {
            let counted = [counts.requests - counts.failed, counts.failed];
            [0, 1].map(
                |kind| if all[kind] > 0.0 { counted[kind] * own[kind] / all[kind] } else { 0.0 },
            )
        };
        // A rare caller may have no share of the newest traces, and has made at least the calls that were seen.
        let (now, seen) = (part(&course.now), self.since([traffic.now().start; 2]));
        self.figures(traffic, [0, 1].map(|kind| now[kind].max(seen[kind])), part(&course.all())[1])
    }

    /// Calls that nobody has counted, as often as they are in the newest traces of their caller.
    fn estimate(self, traffic: &Traffic, traces_us: &[Vec<u64>; 2]) -> Figures {
        let now = traffic.now();
        let counts = [0, 1].map(|kind| {
            match traces_us[kind].get(SAMPLE - 1).filter(|oldest_us| **oldest_us > now.start) {
                Some(oldest_us) => {
                    let sampled_us = (traces_us[kind][0] - oldest_us).max(1000);
                    self.since([oldest_us + 1; 2])[kind] * (now.end - now.start) as f64
                        / sampled_us as f64
                }
                None => self.since([now.start; 2])[kind],
            }
        });
        self.figures(traffic, counts, 0.0)
    }

    fn figures(mut self, traffic: &Traffic, [well, failed]: [f64; 2], failures: f64) -> Figures {
        let mut now = Counts::default();
        (now.requests, now.failed) = (well + failed, failed);
        let figures =
            traffic.figures_of(&now, failures.max(failed).max(self.calls_us[1].len() as f64));
        self.durations_us.sort_unstable();
        let at = |percent: usize| {
            let took_us = self.durations_us.get(self.durations_us.len() * percent / 100);
            Figure(took_us.map(|us| *us as f64), Unit::Micros)
        };
        Figures { p50: at(50), p99: at(99), ..figures }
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
        let spans = spans.iter().enumerate().map(|(place, (service, kind, attributes))| {
            json!({
                "span_id": format!("{:016x}", place + 1), "parent_id": (place > 0).then(|| format!("{place:016x}")),
                "app": "shop", "service": service, "instance": "", "name": "GET /", "kind": kind,
                "start_us": NOW_US - ago * SECOND_US, "duration_us": 1, "is_error": is_error, "attributes": attributes,
            })
        });
        let trace =
            json!({ "trace_id": "ab".repeat(16), "spans": Vec::from_iter(spans), "is_cut": false });
        serde_json::from_value(trace).unwrap()
    }

    #[test]
    fn counts_are_shared_among_callers_and_a_worker_has_a_rate() {
        let app = record("[service.cart]\nrun = 'x'\n[service.worker]\nrun = 'x'").app;
        let answers = [(200, 90), (500, 30)].into();
        let slices = [(
            NOW_US - 10 * SECOND_US,
            vec![RouteStats {
                service: "shop/web".into(),
                responses: answers,
                ..RouteStats::default()
            }],
        )];
        let window = Window { since_us: NOW_US - 300 * SECOND_US, until_us: NOW_US, is_live: true };
        let traffic =
            Traffic::new(window, &RecentTraffic { since_us: 0, slices: slices.into() }, &[]);
        let asked = |service, path: &str| (service, "server", json!({ "url.path": path }));
        let query = [("worker", "client", json!({ "server.address": "db", "server.port": 5432 }))];
        let mut traces = vec![
            trace(1, false, &[asked("cart", "/"), asked("web", "/")]),
            trace(2, false, &[asked("cart", "/"), asked("web", "/")]),
            // The span of the gateway and that of an SDK are one request; one with another path is another.
            trace(3, false, &[asked("web", "/"), asked("web", "/")]),
            trace(4, true, &[("web", "internal", json!({})), asked("web", "/self")]),
        ];
        traces.extend((1..=15).map(|ago| trace(ago, true, &query)));
        let calls = calls(&app, &HashMap::new(), &traffic, &traces);
        let told = calls.iter().map(|call| {
            let figures = call.figures.unwrap();
            format!("{:?} {:?} {} {}", call.from, call.to, figures.rate, figures.failed)
        });
        let expect = [
            r#"Untraced Service("web") 1/s 0%"#,
            r#"Service("cart") Service("web") 2/s 0%"#,
            r#"Service("web") Service("web") 1/s 100%"#,
            r#"Service("worker") Outside("db:5432") 0.5/s 100%"#,
        ];
        assert_eq!(Vec::from_iter(told), expect);
    }
}
