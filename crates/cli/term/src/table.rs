//! Tables with aligned columns and no borders, so that text is easy to copy.
//!
//! Cells are measured before they are coloured, so escape codes do not affect the alignment. Table
//! crates pull in a terminal library to do that, so none is used.

use synod_correlate::printable;

use crate::terminal::{Terminal, Tone};

const COLUMN_GAP: usize = 2;

/// A header and rows of cells. The last column is not padded.
pub struct Table<const N: usize> {
    header: [&'static str; N],
    rows: Vec<[TableCell; N]>,
    is_hidden: [bool; N],
}

/// A single line of text with an optional colour.
#[derive(Clone, Debug)]
pub struct TableCell {
    text: String,
    tone: Option<Tone>,
    never_truncate: bool,
}

impl TableCell {
    pub fn styled(text: impl Into<String>, tone: Tone) -> Self {
        Self { tone: Some(tone), ..Self::from(text) }
    }

    /// Creates a cell that is never truncated, such as a URL. Only for the last column.
    pub fn untruncated(text: impl Into<String>) -> Self {
        Self { never_truncate: true, ..Self::from(text) }
    }
}

impl<T: Into<String>> From<T> for TableCell {
    fn from(text: T) -> Self {
        Self { text: printable(&text.into(), false), tone: None, never_truncate: false }
    }
}

impl<const N: usize> Table<N> {
    pub fn new(header: [&'static str; N]) -> Self {
        Self { header, rows: Vec::new(), is_hidden: [false; N] }
    }

    pub fn add_row(&mut self, cells: [TableCell; N]) {
        self.rows.push(cells);
    }

    pub fn hide_column(&mut self, column: &str) {
        let index = self.header.iter().position(|header| *header == column);
        self.is_hidden[index.expect("column exists")] = true;
    }

    /// Returns the part of `width` that remains for the last column.
    pub fn last_column_width(&self, width: usize) -> usize {
        width.saturating_sub(self.widths()[..N - 1].iter().sum())
    }

    /// Renders the table, truncating lines to `width`. An untruncated cell that does not fit moves
    /// to its own line.
    pub fn render(&self, terminal: &Terminal, width: usize) -> Vec<String> {
        let header = self
            .header
            .map(|text| TableCell { never_truncate: true, ..TableCell::styled(text, Tone::Dim) });
        let widths = self.widths();
        // Header cells that do not fit overflow to a second line, which `take(1)` drops.
        let header = render_row(&header, &widths, terminal, width).into_iter().take(1);
        let rows = self.rows.iter().flat_map(|row| render_row(row, &widths, terminal, width));
        header.chain(rows).collect()
    }

    /// Returns each column's width including the gap, or 0 if the column is hidden.
    fn widths(&self) -> [usize; N] {
        std::array::from_fn(|column| {
            let cells = self.rows.iter().map(|row| display_width(&row[column].text));
            let widest = cells.chain([self.header[column].len()]).max().unwrap_or(0);
            if self.is_hidden[column] { 0 } else { widest + COLUMN_GAP }
        })
    }
}

fn render_row<const N: usize>(
    row: &[TableCell; N],
    widths: &[usize; N],
    terminal: &Terminal,
    width: usize,
) -> Vec<String> {
    let mut line = String::new();
    let mut remaining = width;
    let mut overflow = None;
    for (index, (cell, widest)) in row.iter().zip(widths).enumerate().filter(|(_, (_, w))| **w > 0)
    {
        if cell.never_truncate && display_width(&cell.text) > remaining {
            overflow = Some(format!("  {}", paint(cell, &cell.text, terminal)));
            continue;
        }
        let text = truncate(&cell.text, remaining);
        let length = display_width(&text);
        let padding = if index + 1 == N { 0 } else { (widest - length).min(remaining - length) };
        remaining -= length + padding;
        line.push_str(&paint(cell, &text, terminal));
        line.push_str(&" ".repeat(padding));
    }
    std::iter::once(line.trim_end().to_owned()).chain(overflow).collect()
}

fn paint(cell: &TableCell, text: &str, terminal: &Terminal) -> String {
    cell.tone.map_or_else(|| text.to_owned(), |tone| terminal.paint(tone, text))
}

fn truncate(text: &str, width: usize) -> String {
    if display_width(text) <= width {
        return text.to_owned();
    }
    let mut remaining = width.saturating_sub(1);
    let fits = |character: &char| {
        let width = char_width(*character);
        let fits = width <= remaining;
        remaining = if fits { remaining - width } else { 0 };
        fits
    };
    let prefix: String = text.chars().take_while(fits).collect();
    if width == 0 { prefix } else { prefix + "…" }
}

/// Returns the width of `text` in terminal columns, ignoring colour codes.
pub fn display_width(text: &str) -> usize {
    let mut sum = 0;
    let mut rest = text.chars();
    while let Some(character) = rest.next() {
        if character == '\x1b' {
            rest.by_ref().find(|end| *end == 'm');
        } else {
            sum += char_width(character);
        }
    }
    sum
}

/// Returns 2 for East Asian scripts and emoji, and 1 otherwise.
fn char_width(character: char) -> usize {
    let is_wide = matches!(character,
        '\u{1100}'..='\u{115f}' | '\u{2e80}'..='\u{a4cf}' | '\u{ac00}'..='\u{d7a3}'
        | '\u{f900}'..='\u{faff}' | '\u{fe30}'..='\u{fe6f}' | '\u{ff00}'..='\u{ff60}'
        | '\u{1f300}'..='\u{1f64f}' | '\u{1f680}'..='\u{1f9ff}' | '\u{20000}'..='\u{3fffd}');
    1 + usize::from(is_wide)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::terminal::ColorChoice;

    #[test]
    fn aligns_columns_and_truncates_lines() {
        let mut table = Table::new(["A", "BB", "C"]);
        table.add_row(["x".into(), TableCell::styled("ready", Tone::Success), "why not".into()]);
        table.add_row([
            "longer".into(),
            TableCell::styled("no", Tone::Success),
            "because\x1b[2J".into(),
        ]);
        let plain = Terminal::new(ColorChoice::Never, false);
        let lines = table.render(&plain, 100);
        assert_eq!(
            lines,
            ["A       BB     C", "x       ready  why not", "longer  no     because\\u{1b}[2J"]
        );
        assert_eq!(table.render(&plain, 18)[1], "x       ready  wh…");
        let painted = Terminal::new(ColorChoice::Always, false);
        assert_eq!(table.render(&painted, 100)[1], "x       \x1b[32mready\x1b[0m  why not");
        table.hide_column("BB");
        assert_eq!(table.render(&plain, 100)[1], "x       why not");
    }

    #[test]
    fn never_truncates_links() {
        let mut table = Table::new(["A", "B"]);
        table.add_row(["one".into(), TableCell::untruncated("http://one.localhost")]);
        table.add_row(["two".into(), "a reason that is long".into()]);
        let plain = Terminal::new(ColorChoice::Never, false);
        let narrow = ["A    B", "one", "  http://one.localhost", "two  a reason th…"];
        assert_eq!(table.render(&plain, 17), narrow);
        assert_eq!(table.last_column_width(25), 20);
        assert_eq!(table.render(&plain, 25)[1], "one  http://one.localhost");
    }

    #[test]
    fn measures_wide_characters_and_colors() {
        assert_eq!(display_width("a\x1b[31m漢字\x1b[0mb"), 6);
        assert_eq!(truncate("漢字漢字", 6), "漢字…");
    }
}
