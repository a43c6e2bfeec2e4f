//! Who calls whom, drawn.

use std::collections::BTreeSet;

use askama::Template;
use synod_agent::service_urls;
use synod_spec::Kind;
use synod_sys::clock::now_us;

use super::services::{self, Row};
use crate::calls::{self, Call, Party};
use crate::console::Console;
use crate::frame::{Frame, Page, render};
use crate::layout::{Size, layout};
use crate::link::Link;
use crate::traffic::{Figures, Traffic};
use crate::window::MINUTE_US;

/// So many edges are drawn, the failing and the busiest first, and none from a service to itself. The table has all.
const DRAWN_MAX: usize = 80;

#[derive(Template)]
#[template(path = "map.html")]
struct Map {
    frame: Frame,
    size: Size,
    nodes: Vec<Node>,
    edges: Vec<Edge>,
    /// Services that nobody is known to call, and that call nobody.
    alone: Vec<Row>,
    /// The times between which the slider goes, in milliseconds.
    slider: (u64, u64),
}

struct Node {
    corner: (f64, f64),
    name: String,
    note: String,
    tone: &'static str,
    is_service: bool,
    link: Option<Link>,
}

struct Edge {
    from: String,
    to: String,
    figures: Option<Figures>,
    is_estimated: bool,
    link: Link,
    /// Its line, and the corner of its label.
    drawn: Option<(String, (f64, f64))>,
}

pub(super) async fn show(console: Console, frame: Frame) -> Page {
    frame.needs_app()?;
    let app = console.jobs.app(&frame.app).await?;
    let traffic = Traffic::read(&console, &frame.app, frame.window).await?;
    let queries = calls::queries(&app, frame.window);
    let traces = console.ask(move |telemetry| telemetry.sample(&queries)).await?;
    let urls = service_urls(&app, &console.addresses.list(Some(&frame.app)).await?);
    let addresses = urls.iter().flat_map(|(service, ports)| {
        ports
            .values()
            .map(|url| (url.rsplit("://").next().unwrap_or(url).to_owned(), service.clone()))
    });
    let mut calls = calls::calls(&app, &addresses.collect(), &traffic, &traces);
    let mut hidden: Vec<_> = calls.extract_if(.., |call| call.from == call.to).collect();
    hidden.extend(keep_weightiest(&mut calls));
    let parties: Vec<_> = BTreeSet::from_iter(calls.iter().flat_map(|call| [&call.from, &call.to]))
        .into_iter()
        .collect();
    let place = |party| parties.binary_search(&party).expect("all of them are there");
    let placed = layout(
        parties.len(),
        &Vec::from_iter(calls.iter().map(|call| (place(&call.from), place(&call.to)))),
    );
    let rows = services::rows(&frame, &traffic);
    let nodes = parties
        .iter()
        .zip(placed.nodes)
        .map(|(party, corner)| Node::new(party, corner, &frame, &rows));
    let nodes = nodes.collect();
    let drawn =
        placed.paths.into_iter().zip(placed.labels).map(Some).chain(std::iter::repeat(None));
    let edges = calls
        .iter()
        .chain(&hidden)
        .zip(drawn)
        .map(|(call, drawn)| Edge::new(call, drawn, &frame))
        .collect();
    let is_alone = |row: &Row| {
        let runs_on =
            app.services.get(&row.name).is_some_and(|service| service.kind == Kind::Service);
        runs_on && !parties.contains(&&Party::Service(row.name.clone()))
    };
    let alone = rows.into_iter().filter(is_alone).collect();
    let end_us = now_us().next_multiple_of(MINUTE_US);
    let begin_us =
        (end_us - (60 * MINUTE_US).max(frame.window.length_us())).min(frame.window.until_us);
    render(&Map {
        frame,
        size: placed.size,
        nodes,
        edges,
        alone,
        slider: (begin_us / 1000, end_us / 1000),
    })
}

/// Leaves as many as are drawn, in an order that does not change with their figures, and answers the others.
fn keep_weightiest(calls: &mut Vec<Call>) -> Vec<Call> {
    if calls.len() <= DRAWN_MAX {
        return Vec::new();
    }
    let weight =
        |call: &Call| call.figures.map(|of| (of.failures, of.rate.0.unwrap_or_default() as u64));
    calls.sort_by_key(|call| std::cmp::Reverse(weight(call)));
    let hidden = calls.split_off(DRAWN_MAX);
    calls.sort_by(|one, other| (&one.from, &one.to).cmp(&(&other.from, &other.to)));
    hidden
}

fn name(party: &Party) -> &str {
    match party {
        Party::Events => "events",
        Party::Gateway => "gateway",
        Party::Outside(name) | Party::Saga(name) | Party::Service(name) => name,
        Party::Untraced => "untraced callers",
    }
}

impl Node {
    fn new(party: &Party, corner: (f64, f64), frame: &Frame, rows: &[Row]) -> Self {
        let row = rows.iter().find(|row| *party == Party::Service(row.name.clone()));
        let (note, link) = match party {
            Party::Events => ("subscriptions".to_owned(), Some(frame.link("/events"))),
            Party::Gateway => ("routes".to_owned(), Some(frame.link("/gateway"))),
            Party::Outside(_) => ("outside the app".to_owned(), None),
            Party::Saga(name) => ("saga".to_owned(), Some(frame.link("/sagas").with("saga", name))),
            Party::Service(name) => {
                let note =
                    row.map(|row| format!("{} {}", row.stand.0, row.ready)).unwrap_or_default();
                (note, Some(frame.link("/service").with("name", name)))
            }
            Party::Untraced => ("no span names them".to_owned(), None),
        };
        let tone = row.map_or("", |row| row.stand.tone());
        Self { corner, name: name(party).to_owned(), note, tone, is_service: row.is_some(), link }
    }

    fn short(&self) -> String {
        let letters: Vec<_> = self.name.chars().collect();
        match letters.len() {
            ..=18 => self.name.clone(),
            // Long names differ at their ends, too.
            count => letters[..9].iter().chain(&['…']).chain(&letters[count - 8..]).collect(),
        }
    }
}

impl Edge {
    fn new(call: &Call, drawn: Option<(String, (f64, f64))>, frame: &Frame) -> Self {
        let has_failed = call.figures.is_some_and(|figures| figures.failures > 0);
        let link = frame.link("/traces").with("service", &call.seen_in);
        Self {
            from: name(&call.from).to_owned(),
            to: name(&call.to).to_owned(),
            figures: call.figures,
            is_estimated: call.is_estimated,
            link: link.with("status", if has_failed { "error" } else { "" }),
            drawn,
        }
    }

    fn tone(&self) -> &'static str {
        match self.figures {
            Some(figures) if figures.rate.is_some() || figures.failures > 0 => figures.tone(),
            _ => "idle",
        }
    }

    /// The two lines of its label.
    fn label(&self) -> [String; 2] {
        let Some(figures) = self.figures else { return Default::default() };
        let about = if self.is_estimated { "≈ " } else { "" };
        let rate = if figures.rate.is_some() {
            format!("{about}{}", figures.rate)
        } else {
            "idle".to_owned()
        };
        match figures.tone() {
            "bad" => [format!("{} failed", figures.failed), format!("{rate} · {}", figures.p99)],
            "busy" => [rate, format!("{} failed before", figures.failures)],
            _ if figures.rate.is_some() => [rate, format!("p99 {}", figures.p99)],
            _ => Default::default(),
        }
    }
}
