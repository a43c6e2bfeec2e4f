//! What is wrong, first; then how the app does.

use std::collections::BTreeSet;
use std::fmt::Write;

use askama::Template;
use synod_correlate::plain_text;
use synod_diagnosis::{Cause, Reason};
use synod_logs::trace_id;

use super::changes::{self, Entry};
use super::services::{self, Row};
use crate::chart::Chart;
use crate::console::Console;
use crate::figure::At;
use crate::frame::{Frame, Page, render};
use crate::link::Link;
use crate::prose::Prose;
use crate::traffic::Traffic;
use crate::trouble::Trouble;
use crate::versions::{Head, last_change};

#[derive(Template)]
#[template(path = "overview.html")]
struct Overview {
    frame: Frame,
    problems: Vec<Problem>,
    /// The other apps in which something is wrong.
    elsewhere: BTreeSet<String>,
    /// Why the causes are not known, if they are not.
    unknown: Option<String>,
    /// The routes that lead somewhere, by name.
    links: Vec<(String, String)>,
    charts: Vec<Chart>,
    rows: Vec<Row>,
    entries: Vec<Entry>,
}

/// What is wrong, as `synod why` says it.
pub(super) struct Problem {
    pub(super) wrong: String,
    pub(super) link: Option<Link>,
    pub(super) why: Vec<Step>,
    pub(super) remedy: Prose,
    /// What was changed last of the service that is to blame.
    pub(super) change: Option<Head>,
}

pub(super) struct Step {
    pub(super) text: String,
    pub(super) at: Option<At>,
    /// The page that shows more, and what it is called.
    pub(super) more: Option<(Link, &'static str)>,
}

pub(super) async fn show(console: Console, mut frame: Frame) -> Page {
    frame.needs_app()?;
    let app = console.jobs.app(&frame.app).await?;
    let traffic = Traffic::read(&console, &frame.app, frame.window).await?;
    let rows = services::rows(&frame, &traffic);
    let heads = console.versions.heads(&frame.app);
    let (causes, unknown) = causes(&console, &frame, &rows).await?;
    frame.is_live |= unknown.is_some();
    let (causes, others): (Vec<_>, Vec<_>) = causes
        .into_iter()
        .partition(|cause| cause.app.as_ref().is_none_or(|app| *app == frame.app));
    let elsewhere = others.into_iter().filter_map(|cause| cause.app).collect();
    let problems: Vec<_> =
        causes.into_iter().map(|cause| Problem::new(cause, &frame, &heads)).collect();
    let port = console.parts.gateway_port;
    let routes = app.routes.values().filter(|route| !route.host.contains('*'));
    let links =
        routes.map(|to| (to.name.clone(), format!("{}:{port}{}", to.host, to.path))).collect();
    let marks = changes::marks(&console, &frame, None).await?;
    let charts = traffic.charts(None, &marks);
    let entries = changes::newest(&console, &frame, &heads, None, 5).await?;
    render(&Overview { frame, problems, elsewhere, unknown, links, charts, rows, entries })
}

/// All that is wrong, or why that is not known.
pub(super) async fn causes(
    console: &Console,
    frame: &Frame,
    rows: &[Row],
) -> Result<(Vec<Cause>, Option<String>), Trouble> {
    let found =
        crate::causes::of_all(console, &frame.app, standing(console, frame, rows).await?).await;
    Ok(found.map_or_else(|reason| (Vec::new(), Some(reason)), |causes| (causes, None)))
}

/// What changes when causes may.
async fn standing(console: &Console, frame: &Frame, rows: &[Row]) -> Result<String, Trouble> {
    let mut standing = String::new();
    for service in frame.running.iter().flat_map(|app| &app.services) {
        write!(standing, "{} {} {},", service.service, service.state, service.ready)?;
    }
    for row in rows.iter().filter(|row| row.figures.failed.is_some()) {
        write!(standing, "{} fails,", row.name)?;
    }
    if let Some(keyspace) = console.keyspace(&frame.app).await? {
        let sagas = console.parts.sagas.counts(keyspace).await?;
        write!(standing, "{} {},", sagas.stuck, sagas.are_starts_paused)?;
        let app = console.jobs.app(&frame.app).await?;
        for one in console.parts.subscriptions.list(&app).await? {
            write!(standing, "{} {} {},", one.name, one.blocked.is_some(), one.dead)?;
        }
    }
    Ok(standing)
}

impl Problem {
    pub(super) fn new(cause: Cause, frame: &Frame, heads: &[Head]) -> Self {
        let app = cause.app.as_deref().unwrap_or(&frame.app);
        let of_app = frame.link("/").with("app", app);
        let service = cause.service.as_deref();
        let step = |Reason { text, at_ms, command }| Step {
            text: plain_text(&text),
            at: at_ms.map(At::ms),
            more: command.and_then(|command: String| page_of(&command, of_app.clone())),
        };
        let link = match service {
            _ if cause.rule.starts_with("subscription-") => {
                let command = cause.reasons.first().and_then(|reason| reason.command.as_deref());
                command.and_then(|command| page_of(command, of_app.clone())).map(|(link, _)| link)
            }
            Some(service) => Some(of_app.clone().at("/service").with("name", service)),
            None => (cause.rule == "saga-stuck").then(|| of_app.clone().at("/sagas")),
        };
        let own = service.filter(|_| app == frame.app);
        let mut why: Vec<Step> = cause.reasons.into_iter().map(step).collect();
        let mut linked = None;
        for step in why.iter_mut().filter(|step| step.more.is_some()) {
            if linked.replace(step.more.clone()).is_some_and(|before| before == step.more) {
                step.more = None;
            }
        }
        Self {
            wrong: plain_text(&cause.problem),
            link,
            why,
            remedy: Prose(plain_text(&cause.remedy)),
            change: own.and_then(|service| last_change(heads, service, frame.window.until_us)),
        }
    }
}

/// The page that shows what a command does.
fn page_of(command: &str, of_app: Link) -> Option<(Link, &'static str)> {
    Some(match command.split(' ').collect::<Vec<_>>()[1..] {
        ["logs", name, ..] if !name.starts_with('-') => {
            let link = match name.split_once('/') {
                Some((app, service)) => of_app.with("app", app).with("service", service),
                None => of_app.with("service", name),
            };
            (link.at("/logs"), "Logs")
        }
        ["saga", .., "show", id] => (of_app.at("/saga").with("id", id), "Saga"),
        ["subscription", .., verb @ ("show" | "dead"), name] => {
            let label = if verb == "dead" { "Dead letters" } else { "Subscription" };
            (of_app.at("/subscription").with("name", name), label)
        }
        ["trace", "show", id] | ["why", id] => {
            (of_app.at("/trace").with("id", trace_id(id)?), "Trace")
        }
        _ => return None,
    })
}
