//! The size of the terminal window.

use crate::table::display_width;
use crate::terminal::Terminal;

#[derive(Clone, Copy, Debug)]
pub struct WindowSize {
    pub columns: usize,
    pub rows: usize,
}

impl WindowSize {
    pub fn from_terminal(terminal: &Terminal) -> Self {
        Self { columns: terminal.width(), rows: terminal.height() }
    }

    /// Returns the number of rows that lines of these widths occupy after wrapping.
    pub fn wrapped_rows(self, widths: impl IntoIterator<Item = usize>) -> usize {
        let rows = |width: usize| width.div_ceil(self.columns.max(1)).max(1);
        widths.into_iter().map(rows).sum()
    }

    pub fn fits(self, lines: &[String]) -> bool {
        // The cursor needs one more row.
        self.wrapped_rows(lines.iter().map(|line| display_width(line))) < self.rows
    }
}
