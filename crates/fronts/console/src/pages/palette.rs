//! Suggestions for the command palette.

use askama::Template;
use synod_logs::trace_id;

use crate::console::Console;
use crate::frame::{PageFrame, PageResult, render};
use crate::link::PageUrl;

const ITEMS_MAX: usize = 14;

#[derive(Template)]
#[template(path = "palette.html")]
struct PaletteResults {
    items: Vec<PaletteItem>,
}

struct PaletteItem {
    title: String,
    /// The item's category or keyboard shortcut.
    note: String,
    link: PageUrl,
    /// The confirmation prompt, if the item is an action.
    confirmation: Option<String>,
}

pub(super) async fn show(console: Console, frame: PageFrame) -> PageResult {
    let input = frame.param_or_empty("q").trim();
    let mut items = all_items(&console, &frame).await;
    let words: Vec<_> = input.split_whitespace().map(str::to_lowercase).collect();
    items.retain(|item| words.iter().all(|word| item.title.to_lowercase().contains(word)));
    items.sort_by_key(|item| !item.title.eq_ignore_ascii_case(input));
    items.truncate(ITEMS_MAX);
    if let Some(id) = trace_id(input) {
        items.insert(
            0,
            PaletteItem::new(format!("Trace {id}"), "trace", frame.link("/trace").with("id", id)),
        );
    } else if !input.is_empty() {
        if input.starts_with('/') || input.contains("://") {
            items.insert(
                0,
                PaletteItem::new(
                    format!("Test {input}"),
                    "gateway",
                    frame.link("/gateway").with("url", input),
                ),
            );
        }
        items.extend([
            PaletteItem::new(
                format!("Logs with “{input}”"),
                "search",
                frame.link("/logs").with("text", input),
            ),
            PaletteItem::new(
                format!("Traces with “{input}”"),
                "search",
                frame.link("/traces").with("q", input),
            ),
            PaletteItem::new(
                format!("Stream {input}"),
                "events",
                frame.link("/events").with("stream", input),
            ),
            PaletteItem::new(
                format!("Saga {input}"),
                "by id",
                frame.link("/saga").with("id", input),
            ),
            PaletteItem::new(
                format!("Keys from {input}"),
                "store",
                frame.link("/keys").with("prefix", input),
            ),
        ]);
    }
    render(&PaletteResults { items })
}

/// Returns an item for every page, app and action, and for the objects of the manifest.
async fn all_items(console: &Console, frame: &PageFrame) -> Vec<PaletteItem> {
    let sections = frame.sections().iter();
    let mut items: Vec<_> = sections
        .map(|section| {
            PaletteItem::new(
                section.title,
                &format!("g {}", section.key),
                frame.link(section.path()),
            )
        })
        .collect();
    for (title, path) in [
        ("Hot spots", "/hot"),
        ("Dead letters", "/events"),
        ("Releases", "/releases"),
        ("Compare releases or versions", "/diff"),
        ("Keys", "/keys"),
    ] {
        items.push(PaletteItem::new(title, "page", frame.link(path)));
    }
    items.push(PaletteItem::new(
        "Failed traces",
        "page",
        frame.link("/traces").with("status", "error"),
    ));
    items.push(PaletteItem::new(
        "Stuck sagas",
        "page",
        frame.link("/sagas").with("state", "stuck"),
    ));
    for app in frame.apps.iter().filter(|app| **app != frame.app) {
        items.push(PaletteItem::new(app, "app", frame.link("/").with("app", app)));
    }
    if frame.overview().is_none() {
        return items;
    }
    let Ok(app) = console.jobs.app(&frame.app).await else { return items };
    for name in app.services.keys() {
        items.push(PaletteItem::new(name, "service", frame.link("/service").with("name", name)));
    }
    for name in app.configs.keys() {
        let link = frame.link("/config").with("name", name);
        items.push(PaletteItem::new(format!("Config {name}"), "configuration", link));
    }
    for name in app.secrets.keys() {
        let link = frame.link("/secret").with("name", name);
        items.push(PaletteItem::new(format!("Secret {name}"), "secrets", link));
    }
    for name in app.subscriptions.keys() {
        items.push(PaletteItem::new(
            format!("Subscription {name}"),
            "events",
            frame.link("/subscription").with("name", name),
        ));
    }
    for name in app.sagas.keys() {
        items.push(PaletteItem::new(
            format!("Sagas of {name}"),
            "sagas",
            frame.link("/sagas").with("saga", name),
        ));
    }
    for name in app.services.keys() {
        for (title, path) in [("Logs", "/logs"), ("Traces", "/traces"), ("Metrics", "/metrics")] {
            items.push(PaletteItem::new(
                format!("{title} of {name}"),
                "page",
                frame.link(path).with("service", name),
            ));
        }
        for (verb, action) in
            [("Restart", "restart"), ("Stop", "stop")].into_iter().filter(|_| frame.may_act())
        {
            let item = PaletteItem::new(
                format!("{verb} {name}"),
                "action",
                frame.action(action).with("service", name),
            );
            items.push(PaletteItem {
                confirmation: Some(format!("{verb} {name} of {}?", frame.app)),
                ..item
            });
        }
    }
    items
}

impl PaletteItem {
    fn new(title: impl Into<String>, note: &str, link: PageUrl) -> Self {
        Self { title: title.into(), note: note.to_owned(), link, confirmation: None }
    }
}
