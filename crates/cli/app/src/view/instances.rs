//! Renders instance tables and links.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_term::{Table, TableCell, Terminal, Tone, display_width};

use super::{AppRow, InstanceRow};

/// The minimum width at which a reason is readable.
const REASON_WIDTH_MIN: usize = 30;

/// An instance that takes longer to start counts as stuck.
const SLOW_START_MS: u64 = 3_000;

/// Renders the table of `synod ps`. States are readable without colour.
pub(crate) fn instance_table(
    rows: &[InstanceRow],
    terminal: &Terminal,
    width: usize,
) -> Vec<String> {
    let name = |row: &InstanceRow| format!("{}/{}", row.app, row.id);
    build_table(rows, name, |_| true).render(terminal, width)
}

/// Like [`instance_table`], with a last column for the Pod or the node. Long reasons never
/// displace it.
pub(crate) fn instance_table_with_nodes(
    rows: &[InstanceRow],
    terminal: &Terminal,
    width: usize,
) -> Vec<String> {
    let header = if rows.iter().any(|row| row.pod.is_some()) { "POD" } else { "NODE" };
    let places = rows.iter().map(|row| row.pod.as_ref().or(row.node.as_ref()));
    let places = places.map(|name| name.map_or("-", String::as_str).to_owned());
    let cells: Vec<_> = [terminal.paint(Tone::Dim, header)].into_iter().chain(places).collect();
    let column_width = 2 + cells.iter().map(|cell| display_width(cell)).max().unwrap_or(0);
    let mut lines = instance_table(rows, terminal, width.saturating_sub(column_width));
    // An indented line continues the row above it.
    let row_lines: Vec<_> = lines.iter_mut().filter(|line| !line.starts_with(' ')).collect();
    let start = 2 + row_lines.iter().map(|line| display_width(line)).max().unwrap_or(0);
    for (line, cell) in row_lines.into_iter().zip(cells) {
        *line += &(" ".repeat(start - display_width(line)) + &cell);
    }
    lines
}

/// Renders the live table of one app. Hides columns to leave space for links and reasons even
/// before there are any, so that the layout stays stable.
pub(crate) fn live_table<'a>(
    rows: impl IntoIterator<Item = &'a InstanceRow>,
    terminal: &Terminal,
    width: usize,
) -> Vec<String> {
    let rows: Vec<&InstanceRow> = rows.into_iter().collect();
    let links = rows.iter().filter_map(|row| row.url.as_deref()).map(display_width);
    let min_width = links.max().unwrap_or(0).max(REASON_WIDTH_MIN);
    let has_restarts = rows.iter().any(|row| row.restarts > 0);
    let mut table = build_table(rows, |row| row.id.clone(), is_stuck);
    // The table is redrawn only on changes, so the age would be stale.
    table.hide_column("AGE");
    if !has_restarts {
        table.hide_column("RESTARTS");
    }
    for column in ["PID", "PORTS"] {
        if table.last_column_width(width) < min_width {
            table.hide_column(column);
        }
    }
    table.render(terminal, width)
}

/// Returns whether the instance may need the user's attention, and so its full reason.
fn is_stuck(row: &InstanceRow) -> bool {
    let is_slow = row.age_ms.is_some_and(|age| age >= SLOW_START_MS);
    row.failures > 0 || row.state == "unready" || row.state == "starting" && is_slow
}

/// Builds the instance table. `keeps_full_reason` selects the instances whose reason is never
/// truncated.
fn build_table<'a>(
    rows: impl IntoIterator<Item = &'a InstanceRow>,
    name: impl Fn(&InstanceRow) -> String,
    keeps_full_reason: fn(&InstanceRow) -> bool,
) -> Table<7> {
    let header = ["INSTANCE", "STATE", "AGE", "RESTARTS", "PID", "PORTS", "URL OR REASON"];
    let mut table = Table::new(header);
    for row in rows {
        let role =
            row.canary.then(|| "canary".to_owned()).or(row.run.map(|it| format!("run {it}")));
        let reason = role.into_iter().chain(row.reason.clone()).reduce(|a, b| format!("{a}: {b}"));
        let note = match (&reason, &row.url) {
            (Some(reason), _) if keeps_full_reason(row) => TableCell::untruncated(reason),
            (Some(reason), _) => reason.into(),
            (None, url) if row.ready && !row.published.is_empty() => {
                let published = row.published.values().flatten().map(ToString::to_string);
                let url = url.iter().map(|url| format_service_url(url, &row.addresses));
                TableCell::untruncated(published.chain(url).collect::<Vec<_>>().join(" "))
            }
            (None, Some(url)) if row.ready => {
                TableCell::untruncated(format_service_url(url, &row.addresses))
            }
            _ => "".into(),
        };
        table.add_row([
            name(row).into(),
            TableCell::styled(row.state, state_tone(row.state)),
            row.age_ms.map(format_age).unwrap_or_default().into(),
            row.restarts.to_string().into(),
            row.pid.map(|pid| pid.to_string()).unwrap_or_default().into(),
            format_ports(row).into(),
            note,
        ]);
    }
    table
}

/// Formats a service's URL, and the address of each port if there are several.
fn format_service_url(url: &str, addresses: &BTreeMap<String, String>) -> String {
    match addresses.len() {
        0 | 1 => url.to_owned(),
        _ if addresses.values().any(|address| address == url) => format_urls(addresses),
        _ => format!("{url} {}", format_urls(addresses)),
    }
}

/// Formats the ports' URLs, with names if there are several.
pub(crate) fn format_urls(addresses: &BTreeMap<String, String>) -> String {
    let is_single = addresses.len() == 1;
    let entry = |(name, url): (&String, &String)| {
        if is_single { url.clone() } else { format!("{name}={url}") }
    };
    addresses.iter().map(entry).collect::<Vec<_>>().join(" ")
}

/// Formats the port numbers, with names if there are several.
fn format_ports(row: &InstanceRow) -> String {
    let is_single = row.ports.len() == 1;
    let port = |(name, number): (&String, &u16)| {
        if is_single { number.to_string() } else { format!("{name}:{number}") }
    };
    row.ports.iter().map(port).collect::<Vec<_>>().join(" ")
}

/// Formats a duration in a single coarse unit.
fn format_age(age_ms: u64) -> String {
    let seconds = Duration::from_millis(age_ms).as_secs();
    match seconds {
        0..120 => format!("{seconds}s"),
        120..7_200 => format!("{}m", seconds / 60),
        7_200..172_800 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}

fn state_tone(state: &str) -> Tone {
    match state {
        "done" | "ready" => Tone::Success,
        "exited" | "failed" => Tone::Error,
        _ => Tone::Warning,
    }
}

/// Formats the app's route URLs, one per line.
pub(crate) fn format_links(app: &AppRow, terminal: &Terminal) -> Vec<String> {
    let width = app.urls.keys().map(String::len).max().unwrap_or(0);
    let line = |(name, url): (&String, &String)| {
        format!("  {} {url}", terminal.paint(Tone::Dim, &format!("{name:width$}")))
    };
    app.urls.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_term::ColorChoice;

    #[test]
    fn formats_age_in_one_unit() {
        let ages = [999, 119_000, 120_000, 7_199_000, 7_200_000, 172_800_000].map(format_age);
        assert_eq!(ages, ["0s", "119s", "2m", "119m", "2h", "2d"]);
    }

    #[test]
    fn never_truncates_failure_reason() {
        let plain = Terminal::new(ColorChoice::Never, false);
        let mut row = InstanceRow::example("web-0-1", "waiting");
        let reason = "restarts after 8s: could not be started: program web was not found in PATH";
        row.reason = Some(reason.into());
        assert!(live_table([&row], &plain, 80)[1].ends_with('…'));
        row.failures = 1;
        assert_eq!(live_table([&row], &plain, 80)[2].trim(), reason);
        row.failures = 0;
        row.state = "starting";
        assert_eq!(live_table([&row], &plain, 80)[2].trim(), reason);
    }

    #[test]
    fn names_multiple_ports_and_keeps_links_whole() {
        let mut row = InstanceRow::example("web-0-1", "ready");
        let plain = Terminal::new(ColorChoice::Never, false);
        let table = instance_table(std::slice::from_ref(&row), &plain, usize::MAX);
        assert!(table[1].starts_with("shop/web-0-1  ready  3m   0         77   4000   http://"));
        row.ports.insert("metrics".into(), 4001);
        assert!(
            instance_table(&[row], &plain, usize::MAX)[1]
                .contains("http:4000 metrics:4001  http://")
        );
        let address = |name: &str, port| (name.to_owned(), format!("http://127.0.0.1:{port}"));
        let addresses = [address("http", 20_001), address("metrics", 20_002)].into();
        let both = "http=http://127.0.0.1:20001 metrics=http://127.0.0.1:20002";
        assert_eq!(format_service_url("http://127.0.0.1:20001", &addresses), both);
        assert_eq!(
            format_service_url("http://web.localhost", &addresses),
            format!("http://web.localhost {both}")
        );

        let row = InstanceRow::example("web-0-1", "ready");
        let url = row.url.as_deref().expect("row has a URL");
        for (width, lines) in [(80, 2), (47, 2), (40, 3)] {
            let table = live_table([&row], &plain, width);
            assert!(table.len() == lines && table[lines - 1].ends_with(url), "{table:#?}");
        }
    }
}
