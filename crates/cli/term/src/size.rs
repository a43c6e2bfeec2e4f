//! The size of the terminal window.

use crate::table::columns;
use crate::terminal::Terminal;

#[derive(Clone, Copy, Debug)]
pub struct Size {
    pub columns: usize,
    pub rows: usize,
}

impl Size {
    pub fn of(terminal: &Terminal) -> Self {
        Self { columns: terminal.width(), rows: terminal.height() }
    }

    /// How many rows lines take here: the window breaks those that are too long.
    pub fn rows_of(self, widths: impl IntoIterator<Item = usize>) -> usize {
        let rows = |width: usize| width.div_ceil(self.columns.max(1)).max(1);
        widths.into_iter().map(rows).sum()
    }

    pub fn fits(self, lines: &[String]) -> bool {
        // The cursor has a row of its own.
        self.rows_of(lines.iter().map(|line| columns(line))) < self.rows
    }
}
