//! What services print. The lines themselves come from [`crate::lines`].

use std::collections::BTreeSet;

use askama::Template;

use crate::console::Console;
use crate::figure::At;
use crate::frame::{Frame, Page, render};
use crate::lines;
use crate::link::Link;

#[derive(Template)]
#[template(path = "logs.html")]
struct Logs {
    frame: Frame,
    services: BTreeSet<String>,
    /// The conditions that the form has no field for, each in words and by its parameter.
    narrowed: Vec<(String, &'static str)>,
    /// The address without what does not choose lines.
    asked: Link,
}

pub(super) async fn show(console: Console, mut frame: Frame) -> Page {
    if frame.app.is_empty() {
        frame.needs_app()?;
    }
    // The lines have a stream of their own, and a browser has few connections.
    frame.is_live = false;
    let query = lines::query(&frame)?;
    let mut services = super::traces::services(&frame);
    services.extend(console.logs.services()?.remove(&frame.app).unwrap_or_default());
    let narrowed = [
        (query.instance.map(|id| format!("instance {id}")), "instance"),
        (query.since_ms.map(|ms| format!("from {}", At::ms(ms))), "since"),
        (query.filter.trace.map(|id| format!("trace {}", &id[..8])), "trace"),
    ];
    let since = query.since_ms.map(|ms| ms.to_string()).unwrap_or_default();
    let asked = frame.here().without("range").without("until").with("since", since);
    render(&Logs {
        narrowed: narrowed.into_iter().filter_map(|(words, name)| Some((words?, name))).collect(),
        asked,

        frame,
        services,
    })
}
