//! A progress bar on stderr. It appears after one second, and only on a terminal that can redraw
//! it.

use std::time::{Duration, Instant};

use synod_term::{Terminal, Tone};

const INITIAL_DELAY: Duration = Duration::from_secs(1);
const REDRAW_INTERVAL: Duration = Duration::from_millis(100);
const BAR_WIDTH: usize = 24;
const CLEAR_LINE: &str = "\r\x1b[K";

pub(crate) struct SeedProgress {
    terminal: Terminal,
    is_enabled: bool,
    total: u64,
    started: Instant,
    last_drawn: Option<Instant>,
}

impl SeedProgress {
    pub(crate) fn new(terminal: Terminal, is_wanted: bool, total: u64) -> Self {
        let is_enabled = is_wanted && terminal.can_redraw();
        Self { terminal, is_enabled, total, started: Instant::now(), last_drawn: None }
    }

    pub(crate) fn show(&mut self, done: u64, failed: usize) {
        let now = Instant::now();
        let elapsed = now - self.started;
        let is_due = self.last_drawn.is_none_or(|drawn| now - drawn >= REDRAW_INTERVAL);
        if !self.is_enabled || elapsed < INITIAL_DELAY || !is_due {
            return;
        }
        self.last_drawn = Some(now);
        let line = format_line(done, self.total, elapsed);
        let failed = match failed {
            0 => String::new(),
            count => self.terminal.paint(Tone::Error, &format!("  {count} failed")),
        };
        self.terminal.write_raw(&format!("{CLEAR_LINE}{line}{failed}"));
    }

    /// Erases the bar, so that a line of text can be printed.
    pub(crate) fn clear(&mut self) {
        if self.last_drawn.take().is_some() {
            self.terminal.write_raw(CLEAR_LINE);
        }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }
}

impl Drop for SeedProgress {
    fn drop(&mut self) {
        self.clear();
    }
}

fn format_line(done: u64, total: u64, elapsed: Duration) -> String {
    let percent = done.saturating_mul(100).checked_div(total).unwrap_or(100).min(100);
    let filled_cells = usize::try_from(percent).unwrap_or(100) * BAR_WIDTH / 100;
    let bar = "█".repeat(filled_cells) + &"░".repeat(BAR_WIDTH - filled_cells);
    let rate = per_second(done, elapsed);
    let remaining_seeds = total.saturating_sub(done);
    let eta = match remaining_seeds.checked_div(rate) {
        Some(seconds) => format!(", {} left", format_minutes(seconds)),
        None => String::new(),
    };
    format!("{bar} {percent:>3} %  {done} of {total} seeds, {rate}/s{eta}")
}

/// Returns the rate per second, rounded down.
pub(crate) fn per_second(count: u64, elapsed: Duration) -> u64 {
    let millis = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX).max(1);
    count.saturating_mul(1_000) / millis
}

fn format_minutes(seconds: u64) -> String {
    format!("{}:{:02}", seconds / 60, seconds % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_shows_progress_rate_and_eta() {
        let line = format_line(500, 2_000, Duration::from_secs(4));
        assert_eq!(line, "██████░░░░░░░░░░░░░░░░░░  25 %  500 of 2000 seeds, 125/s, 0:12 left");
        assert!(
            super::format_line(0, 10, Duration::from_secs(4)).ends_with("0/s"),
            "no ETA without a rate"
        );
    }
}
