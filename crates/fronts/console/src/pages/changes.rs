//! The timeline, and its markers on charts.

use askama::Template;
use synod_telemetry::{EventQuery, TimelineEvent};

use crate::actions;
use crate::chart::{Chart, EventMarker};
use crate::console::Console;
use crate::display::LocalTime;
use crate::error::PageError;
use crate::frame::{PageFrame, PageResult, render};
use crate::history::{AppChange, AppHistory, DEPLOY_SKEW_US};
use crate::link::PageUrl;
use crate::traffic::AppTraffic;
use crate::window::SECOND_US;

const PAGE_SIZE: usize = 50;
/// Number of recent events scanned for entries.
const SCAN_LIMIT: usize = 300;
/// The limit of a second scan, if the first yields too few entries.
const SCAN_LIMIT_MAX: usize = 3000;
const ENTRY_DIFFERENCES_MAX: usize = 6;

#[derive(Template)]
#[template(path = "changes.html")]
struct ChangesPage {
    frame: PageFrame,
    charts: Vec<Chart>,
    entries: Vec<TimelineEntry>,
    older: Option<PageUrl>,
}

pub(super) struct TimelineEntry {
    pub(super) at: LocalTime,
    pub(super) kind: String,
    pub(super) tone: &'static str,
    pub(super) text: String,
    /// The URL and label of a page with details.
    pub(super) link: Option<(PageUrl, String)>,
    pub(super) change: Option<AppChange>,
    pub(super) omitted: usize,
    /// Number of similar events directly before this one. `since` is the time of the first.
    pub(super) repeats: usize,
    pub(super) since: LocalTime,
}

pub(super) async fn list(console: Console, frame: PageFrame) -> PageResult {
    let traffic = AppTraffic::read(&console, &frame.app, frame.window).await?;
    let marks = marks(&console, &frame, None).await?;
    let history = AppHistory::read(&console, &frame, &frame.app).await;
    let entries = recent_entries(&console, &frame, &history, None, PAGE_SIZE).await?;
    let last = entries.last().filter(|_| entries.len() == PAGE_SIZE);
    let older = last.map(|last| frame.url().with("until", last.since.as_ms()));
    let charts = traffic.charts(None, &marks);
    render(&ChangesPage { frame, charts, entries, older })
}

/// Returns the newest entries up to the end of the window, for one service or for all.
pub(super) async fn recent_entries(
    console: &Console,
    frame: &PageFrame,
    history: &AppHistory,
    service: Option<&str>,
    count: usize,
) -> Result<Vec<TimelineEntry>, PageError> {
    let mut entries = Vec::<TimelineEntry>::new();
    for limit in [SCAN_LIMIT, SCAN_LIMIT_MAX] {
        let (events, is_truncated) = events(console, frame, service, None, limit).await?;
        let shows_all = frame.param_is("show", "all");
        let events: Vec<_> =
            events.into_iter().rev().filter(|event| shows_all || !is_routine(event)).collect();
        let is_similar = |event: &TimelineEvent, next: &TimelineEvent| {
            !shows_all
                && tone(event) != "change"
                && (&event.kind, &event.service) == (&next.kind, &next.service)
        };
        let entry = |group: &[TimelineEvent]| TimelineEntry {
            repeats: group.len() - 1,
            since: LocalTime(group[group.len() - 1].at_us),
            ..TimelineEntry::new(group[0].clone(), frame, history, service)
        };
        entries = events.chunk_by(is_similar).take(count).map(entry).collect();
        if !is_truncated || entries.len() == count {
            break;
        }
    }
    Ok(entries)
}

/// Returns chart markers for the events in the window.
pub(super) async fn marks(
    console: &Console,
    frame: &PageFrame,
    service: Option<&str>,
) -> Result<Vec<EventMarker>, PageError> {
    let (mut events, _) =
        events(console, frame, service, Some(frame.window.since_us), SCAN_LIMIT).await?;
    events.retain(|event| !is_routine(event) && event.kind != actions::EVENT_KIND);
    // Of overlapping markers keep only one, and prefer a change to its effects.
    events.sort_by_key(|event| {
        ((frame.window.percent(event.at_us) / 2.0) as u8, tone(event) != "change")
    });
    events.dedup_by_key(|event| (frame.window.percent(event.at_us) / 2.0) as u8);
    let mark = |event: TimelineEvent| EventMarker {
        at: LocalTime(event.at_us),
        tone: tone(&event),
        link: frame.link("/changes").with("at", event.at_us / 1000),
        text: event.text,
    };
    Ok(events.into_iter().map(mark).collect())
}

/// Returns events, oldest first, and whether there are more. Deployments are queried separately,
/// because a crash-looping instance would crowd them out.
async fn events(
    console: &Console,
    frame: &PageFrame,
    service: Option<&str>,
    since_us: Option<u64>,
    limit: usize,
) -> Result<(Vec<TimelineEvent>, bool), PageError> {
    let all = EventQuery {
        app: Some(frame.app.clone()),
        service: service.map(str::to_owned),
        since_us,
        until_us: Some(frame.window.until_us),
        limit,
        kind: None,
    };
    let query = console.query_telemetry(move |telemetry| {
        let mut deployed = Vec::new();
        for kind in TimelineEvent::RELEASE_KINDS.into_iter().chain(["deployed"]) {
            let query = EventQuery { kind: Some(kind.into()), limit: PAGE_SIZE, ..all.clone() };
            deployed.extend(telemetry.events(&query)?);
        }
        deployed.sort_by_key(|event| event.at_us);
        Ok((telemetry.events(&all)?, deployed))
    });
    let (mut events, deployed) = query.await?;
    let is_truncated = events.len() == limit;
    let first_us = events.first().map_or(u64::MAX, |event| event.at_us);
    // Add the deployments that are older than the scanned events. In a paged list they would leave
    // a gap, so a list gets them only with its last and longest scan.
    let is_added = |event: &TimelineEvent| {
        event.at_us < first_us && (since_us.is_some() || limit == SCAN_LIMIT_MAX)
    };
    events.splice(..0, deployed.into_iter().filter(is_added));
    remove_released_deployments(&mut events);
    events.retain(|event| service.is_none_or(|service| event.is_about(service)));
    Ok((events, is_truncated))
}

/// An apply has both a `deployed` and a `release` event. Keeps the latter, which says more.
fn remove_released_deployments(events: &mut Vec<TimelineEvent>) {
    let releases = events.iter().filter(|event| event.is_release());
    let times: Vec<u64> = releases.map(|event| event.at_us).collect();
    events.retain(|event| {
        event.kind != "deployed"
            || times.iter().all(|at_us| at_us.abs_diff(event.at_us) > DEPLOY_SKEW_US)
    });
}

fn is_routine(event: &TimelineEvent) -> bool {
    event.kind == "ready" || event.kind == "exited" && event.text.contains("ended as it should")
}

fn tone(event: &TimelineEvent) -> &'static str {
    match &*event.kind {
        _ if is_routine(event) => "idle",
        "alarm" | "alert" | "alert-unsent" | "exited" | "node-lost" | "run-failed" => "bad",
        "alarm-over" | "alert-over" | "node-live" => "good",
        "leader" | "members" | "run-skipped" | "started" => "idle",
        _ => "change",
    }
}

impl TimelineEntry {
    fn new(
        event: TimelineEvent,
        frame: &PageFrame,
        history: &AppHistory,
        service: Option<&str>,
    ) -> Self {
        let mut change = history.change_of(&event, service);
        if let Some(change) = &mut change {
            change.differences.truncate(ENTRY_DIFFERENCES_MAX);
        }
        let link = match (&change, &event.service) {
            (Some(change), _) if event.is_release() => {
                Some((change.link(frame), "Diff".to_owned()))
            }
            (Some(change), _) => Some((change.link(frame), change.label())),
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
            at: LocalTime(event.at_us),
            tone: tone(&event),
            omitted: change
                .as_ref()
                .map_or(0, |change| change.count.saturating_sub(change.differences.len())),
            repeats: 0,
            since: LocalTime(event.at_us),
            kind: event.kind,
            text: event.text,
            link,
            change,
        }
    }
}
