//! Prints the progress reports of libraries.

use std::time::Duration;

use synod_operation::Reporter;

use crate::terminal::{Terminal, Tone};

const CLEAR_LINE: &str = "\r\x1b[K";
const REDRAW_INTERVAL: Duration = Duration::from_millis(200);
/// The interval of status lines where they cannot be redrawn, as in a log file.
const APPEND_INTERVAL: Duration = Duration::from_secs(10);

impl Reporter for Terminal {
    fn message(&self, line: &str) {
        self.info(line);
    }

    fn success(&self, line: &str) {
        self.info(&self.paint(Tone::Success, line));
    }

    fn build_output(&self, service: &str, line: &str) {
        self.service_line(service, line);
    }

    fn build_failed(&self, last_lines: &[String]) {
        if self.is_quiet() {
            last_lines.iter().for_each(|line| self.error(line));
        }
    }

    fn status(&self, line: &str) {
        if self.can_redraw() {
            self.write_raw(&format!("{CLEAR_LINE}{line}"));
        } else {
            self.info(line);
        }
    }

    fn clear_status(&self) {
        if self.can_redraw() {
            self.write_raw(CLEAR_LINE);
        }
    }

    fn status_interval(&self) -> Duration {
        if self.can_redraw() { REDRAW_INTERVAL } else { APPEND_INTERVAL }
    }
}
