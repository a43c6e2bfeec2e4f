//! One row of cells.

/// One row of cells, which grows to the right as it is written on.
#[derive(Clone, Debug, Default)]
pub(crate) struct CellRow {
    cells: Vec<char>,
}

impl CellRow {
    /// Writes `text` starting at column `x`, overwriting existing cells.
    pub(crate) fn put(&mut self, x: usize, text: &str) {
        for (cell, c) in (x..).zip(text.chars()) {
            self.set(cell, c);
        }
    }

    pub(crate) fn set(&mut self, x: usize, c: char) {
        if self.cells.len() <= x {
            self.cells.resize(x + 1, ' ');
        }
        self.cells[x] = c;
    }

    pub(crate) fn write(self, out: &mut String) {
        let line: String = self.cells.into_iter().collect();
        out.push_str(line.trim_end());
        out.push('\n');
    }
}
