//! What the palette offers for the words that were typed.

use askama::Template;
use synod_logs::trace_id;

use crate::console::Console;
use crate::frame::{Frame, Page, render};
use crate::link::Link;

const OFFERED_MAX: usize = 12;

#[derive(Template)]
#[template(path = "palette.html")]
struct Palette {
    offers: Vec<Offer>,
}

struct Offer {
    title: String,
    /// What it is, or the keys that lead there.
    note: String,
    link: Link,
    /// What is asked before it is done, if it does something.
    question: Option<String>,
}

pub(super) async fn show(console: Console, frame: Frame) -> Page {
    let typed = frame.text("q").trim();
    let mut offers = known(&console, &frame).await;
    let words: Vec<_> = typed.split_whitespace().map(str::to_lowercase).collect();
    offers.retain(|offer| words.iter().all(|word| offer.title.to_lowercase().contains(word)));
    offers.sort_by_key(|offer| !offer.title.eq_ignore_ascii_case(typed));
    offers.truncate(OFFERED_MAX);
    if let Some(id) = trace_id(typed) {
        offers.insert(
            0,
            Offer::new(format!("Trace {id}"), "trace", frame.link("/trace").with("id", id)),
        );
    } else if !typed.is_empty() {
        if typed.starts_with('/') || typed.contains("://") {
            offers.insert(
                0,
                Offer::new(
                    format!("Test {typed}"),
                    "gateway",
                    frame.link("/gateway").with("url", typed),
                ),
            );
        }
        offers.extend([
            Offer::new(
                format!("Logs with “{typed}”"),
                "search",
                frame.link("/logs").with("text", typed),
            ),
            Offer::new(
                format!("Traces with “{typed}”"),
                "search",
                frame.link("/traces").with("q", typed),
            ),
            Offer::new(
                format!("Stream {typed}"),
                "events",
                frame.link("/events").with("stream", typed),
            ),
            Offer::new(format!("Saga {typed}"), "by id", frame.link("/saga").with("id", typed)),
            Offer::new(
                format!("Keys from {typed}"),
                "store",
                frame.link("/keys").with("prefix", typed),
            ),
        ]);
    }
    render(&Palette { offers })
}

/// All that has a name.
async fn known(console: &Console, frame: &Frame) -> Vec<Offer> {
    let sections = frame.sections().iter();
    let mut offers: Vec<_> = sections
        .map(|to| Offer::new(to.title, &format!("g {}", to.key), frame.link(to.path())))
        .collect();
    for (title, path) in [
        ("Hot spots", "/hot"),
        ("Dead letters", "/events"),
        ("Compare versions", "/diff"),
        ("Keys", "/keys"),
    ] {
        offers.push(Offer::new(title, "page", frame.link(path)));
    }
    offers.push(Offer::new("Failed traces", "page", frame.link("/traces").with("status", "error")));
    offers.push(Offer::new("Stuck sagas", "page", frame.link("/sagas").with("state", "stuck")));
    for app in frame.apps.iter().filter(|app| **app != frame.app) {
        offers.push(Offer::new(app, "app", frame.link("/").with("app", app)));
    }
    if frame.overview().is_none() {
        return offers;
    }
    let Ok(app) = console.jobs.app(&frame.app).await else { return offers };
    for name in app.services.keys() {
        offers.push(Offer::new(name, "service", frame.link("/service").with("name", name)));
    }
    for name in app.subscriptions.keys() {
        offers.push(Offer::new(
            format!("Subscription {name}"),
            "events",
            frame.link("/subscription").with("name", name),
        ));
    }
    for name in app.sagas.keys() {
        offers.push(Offer::new(
            format!("Sagas of {name}"),
            "sagas",
            frame.link("/sagas").with("saga", name),
        ));
    }
    for name in app.services.keys() {
        for (title, path) in [("Logs", "/logs"), ("Traces", "/traces"), ("Metrics", "/metrics")] {
            offers.push(Offer::new(
                format!("{title} of {name}"),
                "page",
                frame.link(path).with("service", name),
            ));
        }
        for (verb, action) in
            [("Restart", "restart"), ("Stop", "stop")].into_iter().filter(|_| frame.may_act())
        {
            let offer = Offer::new(
                format!("{verb} {name}"),
                "action",
                frame.action(action).with("service", name),
            );
            offers.push(Offer {
                question: Some(format!("{verb} {name} of {}?", frame.app)),
                ..offer
            });
        }
    }
    offers
}

impl Offer {
    fn new(title: impl Into<String>, note: &str, link: Link) -> Self {
        Self { title: title.into(), note: note.to_owned(), link, question: None }
    }
}
