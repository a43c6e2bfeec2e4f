//! Displays an app's status as a table that is redrawn in place, or else as one line per change.

use std::collections::BTreeMap;

use synod_cli_session::{rollout_text, rollout_tracker};
use synod_correlate::printable;
use synod_jobs::{AppState, AppStatus};
use synod_term::{Canvas, Terminal, WindowSize};

use super::layout::fit_to_window;
use super::{AppRow, InstanceRow, format_links, live_table};

/// If more instances than this enter the same state at once, only their count is printed.
const LINES_MAX: usize = 20;

pub(crate) struct LiveDisplay {
    terminal: Terminal,
    gateway_port: u16,
    public_listeners: Vec<String>,
    /// Set for a cluster that is reached with `--context`.
    pub(crate) remote_url_hint: Option<String>,
    /// Whether the table is redrawn in place.
    redraws: bool,
    canvas: Canvas,
    /// The status that the table shows.
    last_status: Option<AppStatus>,
    /// The last printed state of each instance, when not redrawing.
    printed_states: BTreeMap<String, &'static str>,
}

impl LiveDisplay {
    pub(crate) fn new(
        terminal: Terminal,
        gateway_port: u16,
        public_listeners: Vec<String>,
    ) -> Self {
        let (redraws, canvas, printed_states) =
            (terminal.can_redraw(), Canvas::default(), BTreeMap::new());
        Self {
            terminal,
            gateway_port,
            public_listeners,
            remote_url_hint: None,
            redraws,
            canvas,
            last_status: None,
            printed_states,
        }
    }

    /// Updates the gateway's listeners, which may change when the daemon restarts.
    pub(crate) fn set_gateway(&mut self, port: u16, public_listeners: Vec<String>) {
        self.public_listeners = public_listeners;
        self.gateway_port = port;
    }

    /// Switches to one line per change, so that other output can be interleaved.
    pub(crate) fn disable_redraw(&mut self) {
        self.erase();
        self.redraws = false;
    }

    pub(crate) fn redraws(&self) -> bool {
        self.redraws
    }

    pub(crate) fn update(&mut self, status: &AppStatus) {
        if self.redraws {
            self.erase();
            self.draw(status);
            self.last_status = Some(status.clone());
        } else {
            let rows = self.rows(status);
            self.changes(&rows).iter().for_each(|line| self.terminal.info(line));
        }
    }

    /// Redraws the table after a window resize.
    pub(crate) fn resize(&mut self) {
        if let Some(status) = self.last_status.take() {
            self.update(&status);
        }
    }

    /// Prints the final table and the app's links, which stay on the screen.
    pub(crate) fn finish(&mut self, status: &AppStatus) {
        self.clear();
        let rows = self.rows(status);
        let app = AppRow::new(status, self.gateway_port, &self.public_listeners);
        // Truncate lines only on an interactive terminal.
        let width = if self.terminal.can_redraw() { self.terminal.width() } else { usize::MAX };
        let mut lines = live_table(&rows, &self.terminal, width);
        if !app.urls.is_empty() {
            lines.push(String::new());
            lines.extend(format_links(&app, &self.terminal));
        }
        self.terminal.info(&lines.join("\n"));
    }

    /// Says where the app's URLs work, if it has any.
    pub(crate) fn explain_remote_urls(&mut self, status: &AppStatus) {
        let Some(hint) = self.remote_url_hint.clone() else { return };
        if !status.routes.is_empty() || self.rows(status).iter().any(|row| row.url.is_some()) {
            self.info(&hint);
        }
    }

    /// Removes the table until the next update.
    pub(crate) fn clear(&mut self) {
        self.erase();
        self.last_status = None;
    }

    /// Prints a message above the table.
    pub(crate) fn info(&mut self, text: &str) {
        self.erase();
        self.terminal.info(text);
        if let Some(status) = self.last_status.take() {
            self.update(&status);
        }
    }

    fn draw(&mut self, status: &AppStatus) {
        let rows = self.rows(status);
        if rows.is_empty() {
            return;
        }
        let app = AppRow::new(status, self.gateway_port, &self.public_listeners);
        let is_settled = status.is_settled() && status.state == AppState::Run;
        let mut footer = if is_settled { format_links(&app, &self.terminal) } else { Vec::new() };
        for service in status.services.iter().filter(|it| rollout_tracker::is_advancing(it)) {
            footer.extend(rollout_text::report(service, &self.terminal));
        }
        let lines = fit_to_window(
            &rows,
            &footer,
            &self.terminal,
            WindowSize::from_terminal(&self.terminal),
        );
        self.canvas.draw(&self.terminal, &lines);
    }

    fn rows(&self, status: &AppStatus) -> Vec<InstanceRow> {
        let mut rows = InstanceRow::from_app(status, self.gateway_port);
        rows.retain(|row| !row.is_gone);
        rows
    }

    fn erase(&mut self) {
        self.canvas.erase(&self.terminal);
    }

    /// Returns the lines that describe state changes since the last call.
    fn changes(&mut self, rows: &[InstanceRow]) -> Vec<String> {
        // A new reason for the same state does not count as a change.
        let printed_states = &mut self.printed_states;
        let mut changed: Vec<&InstanceRow> = rows.iter().filter(|row| !is_unplaced(row)).collect();
        changed.retain(|row| printed_states.insert(row.id.clone(), row.state) != Some(row.state));
        printed_states.retain(|id, _| rows.iter().any(|row| row.id == *id));
        let is_healthy = |row: &InstanceRow| row.failures == 0 && row.state != "failed";
        let mut counts = BTreeMap::<&str, usize>::new();
        for row in changed.iter().filter(|row| is_healthy(row)) {
            *counts.entry(row.state).or_default() += 1;
        }
        counts.retain(|_, count| *count > LINES_MAX);
        let app = rows.first().map_or("", |row| &row.app);
        let summaries =
            counts.iter().map(|(state, count)| format!("{app}: {count} instances {state}"));
        let single =
            changed.iter().filter(|row| !is_healthy(row) || !counts.contains_key(row.state));
        summaries.chain(single.map(|row| format_change(row))).collect()
    }
}

fn format_change(row: &InstanceRow) -> String {
    // Omit the reason while an instance starts. Most starts are quick, and `AppWatcher` reports
    // slow ones.
    let reason = row.reason.as_ref().filter(|_| row.state != "starting");
    let reason = reason.map(|reason| format!(": {}", printable(reason, false)));
    format!("{}/{} {}{}", row.app, row.id, row.state, reason.unwrap_or_default())
}

/// Returns whether the instance waits for a node. The first instance briefly does, which is not
/// worth printing.
fn is_unplaced(row: &InstanceRow) -> bool {
    row.state == "waiting" && row.reason.as_deref() == Some("no node is there")
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_term::ColorChoice;

    #[test]
    fn summarizes_bulk_state_changes() {
        let mut live = LiveDisplay::new(Terminal::new(ColorChoice::Never, false), 0, Vec::new());
        let row = |number| InstanceRow::example(&format!("web-{number}-1"), "waiting");
        let rows: Vec<_> = (0..=LINES_MAX).map(row).collect();
        assert_eq!(live.changes(&rows), ["shop: 21 instances waiting"]);
        assert!(live.changes(&rows).is_empty());
        let mut unplaced = InstanceRow::example("api-0-1", "waiting");
        unplaced.reason = Some("no node is there".into());
        assert!(live.changes(&[unplaced]).is_empty());
        assert_eq!(
            live.changes(&[InstanceRow::example("api-0-1", "ready")]),
            ["shop/api-0-1 ready"]
        );
    }
}
