//! The logs page. [`crate::log_stream`] delivers the lines.

use std::collections::BTreeSet;

use askama::Template;

use crate::console::Console;
use crate::display::LocalTime;
use crate::frame::{PageFrame, PageResult, render};
use crate::link::PageUrl;
use crate::log_stream;
use crate::window::TimeWindow;

#[derive(Template)]
#[template(path = "logs.html")]
struct LogsPage {
    frame: PageFrame,
    services: BTreeSet<String>,
    /// The label and parameter name of each active filter that has no form field.
    extra_filters: Vec<(String, &'static str)>,
    /// The page's URL with only the parameters that select lines.
    filter_url: PageUrl,
    /// The selected time range, if any.
    range: Option<TimeWindow>,
}

pub(super) async fn show(console: Console, mut frame: PageFrame) -> PageResult {
    if frame.app.is_empty() {
        frame.require_running_app()?;
    }
    // Disable live re-rendering: the lines have their own stream, and browsers allow only a few
    // connections per host.
    frame.is_live = false;
    let query = log_stream::query(&frame)?;
    let mut services = super::traces::services(&frame);
    services.extend(console.logs.all_services().await?.remove(&frame.app).unwrap_or_default());
    let extra_filters = [
        (query.instance.map(|id| format!("instance {id}")), "instance"),
        (
            frame.number_param("since")?.map(|ms| format!("from {}", LocalTime::from_ms(ms))),
            "since",
        ),
        (query.filter.trace.map(|id| format!("trace {}", &id[..8])), "trace"),
    ];
    let range = log_stream::time_range(&frame);
    let filter_url = match range {
        Some(_) => frame.url(),
        None => frame.url().without("range").without("until"),
    };
    render(&LogsPage {
        extra_filters: extra_filters
            .into_iter()
            .filter_map(|(label, name)| Some((label?, name)))
            .collect(),
        filter_url,
        range,
        frame,
        services,
    })
}
