//! Lines on a screen that are drawn again and again in one place.

use crate::size::WindowSize;
use crate::table::display_width;
use crate::terminal::Terminal;

/// What was drawn last.
#[derive(Default)]
pub struct Canvas {
    /// How wide each line is.
    line_widths: Vec<usize>,
}

impl Canvas {
    /// Draws these lines in the place of those before.
    pub fn draw(&mut self, terminal: &Terminal, lines: &[String]) {
        self.erase(terminal);
        terminal.info(&lines.join("\n"));
        self.line_widths = lines.iter().map(|line| display_width(line)).collect();
    }

    /// Takes the lines away.
    pub fn erase(&mut self, terminal: &Terminal) {
        let widths = std::mem::take(&mut self.line_widths);
        if !widths.is_empty() {
            // Up to the first line, then clear to the end of the screen. A window that was made narrower since has
            // broken lines.
            let rows = WindowSize::from_terminal(terminal).wrapped_rows(widths);
            terminal.write_raw(&format!("\x1b[{rows}F\x1b[J"));
        }
    }
}
