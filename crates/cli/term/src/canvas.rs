//! Lines on a screen that are drawn again and again in one place.

use crate::size::Size;
use crate::table::columns;
use crate::terminal::Terminal;

/// What was drawn last.
#[derive(Default)]
pub struct Canvas {
    /// How wide each line is.
    drawn: Vec<usize>,
}

impl Canvas {
    /// Draws these lines in the place of those before.
    pub fn draw(&mut self, terminal: &Terminal, lines: &[String]) {
        self.erase(terminal);
        terminal.say(&lines.join("\n"));
        self.drawn = lines.iter().map(|line| columns(line)).collect();
    }

    /// Takes the lines away.
    pub fn erase(&mut self, terminal: &Terminal) {
        let drawn = std::mem::take(&mut self.drawn);
        if !drawn.is_empty() {
            // Up to the first line, then clear to the end of the screen. A window that was made narrower since has
            // broken lines.
            let up = Size::of(terminal).rows_of(drawn);
            terminal.raw(&format!("\x1b[{up}F\x1b[J"));
        }
    }
}
