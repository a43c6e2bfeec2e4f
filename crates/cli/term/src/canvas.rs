//! Redraws a block of lines in place.

use crate::size::WindowSize;
use crate::table::display_width;
use crate::terminal::Terminal;

/// A block of terminal lines that can be erased or replaced.
#[derive(Default)]
pub struct Canvas {
    /// The width of each line on the screen.
    line_widths: Vec<usize>,
}

impl Canvas {
    /// Replaces the previous lines with `lines`.
    pub fn draw(&mut self, terminal: &Terminal, lines: &[String]) {
        self.erase(terminal);
        terminal.info(&lines.join("\n"));
        self.line_widths = lines.iter().map(|line| display_width(line)).collect();
    }

    pub fn erase(&mut self, terminal: &Terminal) {
        let widths = std::mem::take(&mut self.line_widths);
        if !widths.is_empty() {
            // Move up to the first line, then clear to the end of the screen. Lines may have
            // wrapped if the window has shrunk.
            let rows = WindowSize::from_terminal(terminal).wrapped_rows(widths);
            terminal.write_raw(&format!("\x1b[{rows}F\x1b[J"));
        }
    }
}
