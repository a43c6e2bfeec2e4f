//! Who calls whom, and how it goes.
//!
//! The gateway counts every request, and knows the route but not who asks at a service's own address. Those counts are
//! shared among the callers as the newest spans are: failed ones as the failed spans, the others as the others. A span
//! tells its caller by its parent, or by a path that a saga or a subscription of the manifest has.

use std::collections::{BTreeMap, HashMap};

use synod_manifest::{Action, App, Kind, Listener};
use synod_story::{Tree, details};
use synod_telemetry::{Span, Status, Trace, TraceQuery};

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
    /// By whether the request failed in which they were: how many calls, and how many of them failed.
    calls: [(f64, f64); 2],
    durations_us: Vec<u64>,
}

/// The request to a service in which a call was made.
#[derive(Clone, Copy)]
struct Request {
    has_failed: bool,
    /// Whether it is among the service's newest. An older one was found for the sake of another service: it shows
    /// that an edge is there, and would make its share too large.
    counts: bool,
}

#[derive(Default)]
struct Sample {
    /// By whom they were for, and by caller.
    incoming: BTreeMap<String, BTreeMap<Party, Seen>>,
    /// Calls that no span answers, by who made them.
    outgoing: BTreeMap<String, BTreeMap<Party, Seen>>,
    /// How many requests each service has in it that went well, and that failed.
    requests: HashMap<String, [f64; 2]>,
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
        .flat_map(|name| [query(name, Status::Ok), query(name, Status::Error)])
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
        if callers.len() > 1 {
            let all = [0, 1].map(|failed| callers.values().map(|seen| seen.calls[failed].0).sum());
            calls.extend(
                callers
                    .into_iter()
                    .map(|(from, seen)| call(from, seen.figures(traffic, &direct, all), true)),
            );
        } else if direct.all().requests > 0.0 {
            let from = callers.into_keys().next().unwrap_or(Party::Untraced);
            calls.push(call(from, traffic.figures(&direct), false));
        }
        let own = traffic.sum(|service, _| service == name);
        let all = sample.requests.get(name).copied().unwrap_or_default();
        for (to, seen) in sample.outgoing.remove(name).unwrap_or_default() {
            let (from, figures) =
                (Party::Service(name.clone()), Some(seen.figures(traffic, &own, all)));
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
            let call = if let Action::Call(to) = &step.action { Some(to) } else { None };
            call.into_iter().chain(&step.undo)
        });
        listeners.map(|to| (Party::Saga(saga.name.clone()), to))
    });
    let told = app.subscriptions.values().filter_map(|subscription| subscription.to.as_ref());
    of_sagas.chain(told.map(|to| (Party::Events, to)))
}

impl Sample {
    fn add(&mut self, app: &App, addresses: &HashMap<String, String>, trace: &Trace) {
        let tree = Tree::new(&trace.spans);
        let by_id: HashMap<_, _> = trace.spans.iter().map(|span| (span.span_id, span)).collect();
        let mut requests: HashMap<&str, Request> = HashMap::new();
        for (_, number) in tree.in_order() {
            let span = &trace.spans[number];
            if span.app != app.name {
                continue;
            }
            let parent = span.parent_id.and_then(|parent| by_id.get(&parent).copied());
            if span.kind == "server" && !parent.is_some_and(|parent| is_same_request(parent, span))
            {
                let counted = &mut self.requests.entry(span.service.clone()).or_default()
                    [usize::from(span.is_error)];
                let request =
                    Request { has_failed: span.is_error, counts: *counted < SAMPLE as f64 };
                *counted += f64::from(u8::from(request.counts));
                requests.insert(&span.service, request);
                if let Some(from) = caller(app, span, parent) {
                    let seen = self.incoming.entry(span.service.clone()).or_default().entry(from);
                    seen.or_default().add(span, request);
                }
            }
            let is_unanswered = span.kind == "client" && tree.parts(number).is_empty();
            if let Some(to) = server(span, addresses).filter(|_| is_unanswered) {
                let seen = self.outgoing.entry(span.service.clone()).or_default().entry(to);
                seen.or_default().add(
                    span,
                    requests
                        .get(&*span.service)
                        .copied()
                        .unwrap_or(Request { has_failed: false, counts: true }),
                );
            }
        }
    }
}

/// Whether a server's span is the one that a program made of the request for which the gateway made `parent`.
fn is_same_request(parent: &Span, span: &Span) -> bool {
    let path = |span: &Span| details::first(&span.attributes, &["url.path"]);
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
    let path = details::first(&span.attributes, &["url.path"]).unwrap_or_default();
    let is_there =
        |to: &Listener| to.service == span.service && to.path.split('?').next() == Some(&path);
    let ours =
        listeners(app).find(|(_, to)| is_there(to)).filter(|_| span.name.starts_with("POST"));
    ours.map(|(party, _)| party).or(span.parent_id.is_none().then_some(Party::Untraced))
}

/// Whom a client's span asks.
fn server(span: &Span, addresses: &HashMap<String, String>) -> Option<Party> {
    let said = |names: &[&str]| details::first(&span.attributes, names);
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
    fn add(&mut self, span: &Span, request: Request) {
        let (calls, failed) = &mut self.calls[usize::from(request.has_failed)];
        *calls += f64::from(u8::from(request.counts));
        *failed += f64::from(u8::from(request.counts && span.is_error));
        self.durations_us.push(span.duration_us);
    }

    /// Its part of a course, of whose good and failed requests the sample has `all`.
    fn figures(mut self, traffic: &Traffic, course: &Course, all: [f64; 2]) -> Figures {
        let part = |counts: &Counts| {
            let counted = [counts.requests - counts.failed, counts.failed];
            let weight =
                |kind: usize| if all[kind] > 0.0 { counted[kind] / all[kind] } else { 0.0 };
            let mut part = Counts::default();
            part.requests = (0..2).map(|kind| self.calls[kind].0 * weight(kind)).sum();
            part.failed = (0..2).map(|kind| self.calls[kind].1 * weight(kind)).sum();
            part
        };
        let seen_failing = self.calls[0].1 + self.calls[1].1;
        let figures =
            traffic.figures_of(&part(&course.now), part(&course.all()).failed.max(seen_failing));
        self.durations_us.sort_unstable();
        let at = |percent: usize| {
            let took_us = self.durations_us.get(self.durations_us.len() * percent / 100);
            Figure(took_us.map(|us| *us as f64), Unit::Micros)
        };
        Figures { p50: at(50), p99: at(99), ..figures }
    }
}
