//! The timeline, its marks on charts, and what differs between two versions.

use askama::Template;
use synod_telemetry::{EventQuery, TimelineEvent};

use crate::actions;
use crate::chart::{Chart, Mark};
use crate::console::Console;
use crate::figure::At;
use crate::frame::{Frame, Page, render};
use crate::link::Link;
use crate::settings::Difference;
use crate::traffic::Traffic;
use crate::trouble::Trouble;
use crate::versions::Head;
use crate::window::SECOND_US;

const PAGE: usize = 50;
/// Among so many of the newest events those are looked for that are shown.
const LOOKED_AT: usize = 300;
/// Among so many, when those are too few.
const LOOKED_AT_MAX: usize = 3000;
/// The timeline and the versions date a deployment at most so far apart.
const APART_US: u64 = 3 * SECOND_US;
/// An entry shows so many differences.
const SHOWN_MAX: usize = 6;
/// A comparison shows so many.
const COMPARED_MAX: usize = 2000;

#[derive(Template)]
#[template(path = "changes.html")]
struct Changes {
    frame: Frame,
    charts: Vec<Chart>,
    entries: Vec<Entry>,
    older: Option<Link>,
    versions: usize,
}

#[derive(Template)]
#[template(path = "diff.html")]
struct Comparison {
    frame: Frame,
    /// The number and time of each version, the newest first.
    versions: Vec<(u64, At)>,
    from: u64,
    to: u64,
    differences: Vec<Difference>,
    left_out: usize,
}

/// Something on the timeline.
pub(super) struct Entry {
    pub(super) at: At,
    pub(super) kind: String,
    pub(super) tone: &'static str,
    pub(super) text: String,
    /// Where more is seen of it.
    pub(super) link: Option<(Link, String)>,
    /// Of a deployment.
    pub(super) differences: Vec<Difference>,
    pub(super) left_out: usize,
    /// How many of its kind came before it in a row, and since when.
    pub(super) alike: usize,
    pub(super) since: At,
}

pub(super) async fn list(console: Console, frame: Frame) -> Page {
    let traffic = Traffic::read(&console, &frame.app, frame.window).await?;
    let marks = marks(&console, &frame, None).await?;
    let heads = console.versions.heads(&frame.app);
    let entries = newest(&console, &frame, &heads, None, PAGE).await?;
    let last = entries.last().filter(|_| entries.len() == PAGE);
    let older = last.map(|last| frame.here().with("until", last.since.in_ms()));
    let charts = traffic.charts(None, &marks);
    render(&Changes { frame, charts, entries, older, versions: heads.len() })
}

pub(super) async fn compare(console: Console, frame: Frame) -> Page {
    let heads = console.versions.heads(&frame.app);
    let none = || {
        Trouble::not_found(
            "No version is kept yet. Each `synod up` that changes something makes one.",
        )
    };
    let to = frame.number("to")?.or(heads.last().map(|head| head.number)).ok_or_else(none)?;
    let before = heads.iter().rfind(|head| head.number < to).map_or(to, |head| head.number);
    let from = frame.number("from")?.unwrap_or(before);
    let settings = |number| {
        let missing =
            || Trouble::not_found(format!("Version {number} of {} is not kept.", frame.app));
        console.versions.settings(&frame.app, number).ok_or_else(missing)
    };
    let mut differences = settings(from)?.differences(&settings(to)?);
    let left_out = differences.len().saturating_sub(COMPARED_MAX);
    differences.truncate(COMPARED_MAX);
    let versions = heads.iter().rev().map(|head| (head.number, At(head.at_us))).collect();
    render(&Comparison { frame, versions, from, to, differences, left_out })
}

/// The newest entries up to the end of the window, of one service or of all.
pub(super) async fn newest(
    console: &Console,
    frame: &Frame,
    heads: &[Head],
    service: Option<&str>,
    count: usize,
) -> Result<Vec<Entry>, Trouble> {
    let mut entries = Vec::<Entry>::new();
    for limit in [LOOKED_AT, LOOKED_AT_MAX] {
        let (events, is_cut) = events(console, frame, service, None, limit).await?;
        let shows_all = frame.is("show", "all");
        let events: Vec<_> =
            events.into_iter().rev().filter(|event| shows_all || !is_routine(event)).collect();
        let is_alike = |one: &TimelineEvent, next: &TimelineEvent| {
            !shows_all
                && tone(one) != "change"
                && (&one.kind, &one.service) == (&next.kind, &next.service)
        };
        let entry = |alike: &[TimelineEvent]| Entry {
            alike: alike.len() - 1,
            since: At(alike[alike.len() - 1].at_us),
            ..Entry::new(alike[0].clone(), frame, heads, service)
        };
        entries = events.chunk_by(is_alike).take(count).map(entry).collect();
        if !is_cut || entries.len() == count {
            break;
        }
    }
    Ok(entries)
}

/// What happened in the window, for its charts.
pub(super) async fn marks(
    console: &Console,
    frame: &Frame,
    service: Option<&str>,
) -> Result<Vec<Mark>, Trouble> {
    let (mut events, _) =
        events(console, frame, service, Some(frame.window.since_us), LOOKED_AT).await?;
    events.retain(|event| !is_routine(event) && event.kind != actions::KIND);
    // Marks that would cover each other are one, and a change goes before what came of it.
    events.sort_by_key(|event| {
        ((frame.window.percent(event.at_us) / 2.0) as u8, tone(event) != "change")
    });
    events.dedup_by_key(|event| (frame.window.percent(event.at_us) / 2.0) as u8);
    let mark = |event: TimelineEvent| Mark {
        at: At(event.at_us),
        tone: tone(&event),
        link: frame.link("/changes").with("at", event.at_us / 1000),
        text: event.text,
    };
    Ok(events.into_iter().map(mark).collect())
}

/// The oldest first, and whether there are more. Deployments are asked for by themselves, since an instance that fails on and on would hide them.
async fn events(
    console: &Console,
    frame: &Frame,
    service: Option<&str>,
    since_us: Option<u64>,
    limit: usize,
) -> Result<(Vec<TimelineEvent>, bool), Trouble> {
    let all = EventQuery {
        app: Some(frame.app.clone()),
        service: service.map(str::to_owned),
        since_us,
        until_us: Some(frame.window.until_us),
        limit,
        kind: None,
    };
    let deployed = EventQuery { kind: Some("deployed".into()), limit: PAGE, ..all.clone() };
    let asked =
        console.ask(move |telemetry| Ok((telemetry.events(&all)?, telemetry.events(&deployed)?)));
    let (mut events, deployed) = asked.await?;
    let is_cut = events.len() == limit;
    let first_us = events.first().map_or(u64::MAX, |event| event.at_us);
    // A list of pages would have a gap before them; it looks further back instead.
    let is_added = |event: &TimelineEvent| {
        event.at_us < first_us && (since_us.is_some() || limit == LOOKED_AT_MAX)
    };
    events.splice(..0, deployed.into_iter().filter(is_added));
    events.retain(|event| service.is_none_or(|service| event.is_about(service)));
    Ok((events, is_cut))
}

fn is_routine(event: &TimelineEvent) -> bool {
    event.kind == "ready" || event.kind == "exited" && event.text.contains("ended as it should")
}

fn tone(event: &TimelineEvent) -> &'static str {
    match &*event.kind {
        _ if is_routine(event) => "idle",
        "alarm" | "exited" => "bad",
        "alarm-over" => "good",
        "leader" | "members" | "started" => "idle",
        _ => "change",
    }
}

impl Entry {
    fn new(event: TimelineEvent, frame: &Frame, heads: &[Head], service: Option<&str>) -> Self {
        let near = heads.iter().filter(|head| {
            event.kind == "deployed" && head.at_us.abs_diff(event.at_us) <= APART_US
        });
        let head = near.min_by_key(|head| head.at_us.abs_diff(event.at_us));
        let mut differences = match (head, service) {
            (Some(head), Some(service)) => head.of(service),
            (head, _) => head.map(|head| head.differences.clone()).unwrap_or_default(),
        };
        differences.truncate(SHOWN_MAX);
        let link = match (head, &event.service) {
            (Some(head), _) => Some((
                frame.link("/diff").with("to", head.number),
                format!("Version {}", head.number),
            )),
            (_, Some(service)) if tone(&event) == "bad" => {
                let since_ms = event.at_us.saturating_sub(10 * SECOND_US) / 1000;
                Some((
                    frame.link("/logs").with("service", service).with("since", since_ms),
                    "Logs".to_owned(),
                ))
            }
            _ => None,
        };
        Self {
            at: At(event.at_us),
            tone: tone(&event),
            left_out: head.map_or(0, |head| head.count - differences.len()),
            alike: 0,
            since: At(event.at_us),
            kind: event.kind,
            text: event.text,
            link,
            differences,
        }
    }
}
