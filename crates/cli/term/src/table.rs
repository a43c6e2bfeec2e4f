//! Tables for people: aligned columns, no frames, nothing to select around when copying.
//!
//! Our own few lines rather than a table library: cells are painted after they are measured, which
//! the libraries need a terminal stack of their own for.

use synod_correlate::printable;

use crate::terminal::{Terminal, Tone};

const GAP: usize = 2;

/// Rows of cells under a head. The last column is not padded.
pub struct Table<const N: usize> {
    head: [&'static str; N],
    rows: Vec<[Cell; N]>,
    is_hidden: [bool; N],
}

/// Text that fits a line, and how it is painted.
#[derive(Clone, Debug)]
pub struct Cell {
    text: String,
    tone: Option<Tone>,
    is_whole: bool,
}

impl Cell {
    pub fn toned(text: impl Into<String>, tone: Tone) -> Self {
        Self { tone: Some(tone), ..Self::from(text) }
    }

    /// Text that is of no use when it is cut. Only for the last column.
    pub fn whole(text: impl Into<String>) -> Self {
        Self { is_whole: true, ..Self::from(text) }
    }
}

impl<T: Into<String>> From<T> for Cell {
    fn from(text: T) -> Self {
        Self { text: printable(&text.into(), false), tone: None, is_whole: false }
    }
}

impl<const N: usize> Table<N> {
    pub fn new(head: [&'static str; N]) -> Self {
        Self { head, rows: Vec::new(), is_hidden: [false; N] }
    }

    pub fn row(&mut self, cells: [Cell; N]) {
        self.rows.push(cells);
    }

    /// Leaves a column out.
    pub fn hide(&mut self, column: &str) {
        let found = self.head.iter().position(|head| *head == column);
        self.is_hidden[found.expect("only columns that there are get hidden")] = true;
    }

    /// How much of a width the other columns leave to the last one.
    pub fn room(&self, width: usize) -> usize {
        width.saturating_sub(self.widths()[..N - 1].iter().sum())
    }

    /// The table as lines, each cut at `width` columns. What must stay whole and does not fit has a line of its own.
    pub fn lines(&self, terminal: &Terminal, width: usize) -> Vec<String> {
        let head = self.head.map(|text| Cell { is_whole: true, ..Cell::toned(text, Tone::Faint) });
        let widths = self.widths();
        // A head that does not fit is left out.
        let head = lines(&head, &widths, terminal, width).into_iter().take(1);
        let rows = self.rows.iter().flat_map(|row| lines(row, &widths, terminal, width));
        head.chain(rows).collect()
    }

    /// How wide each column is, with the gap behind it; 0 for one that is left out.
    fn widths(&self) -> [usize; N] {
        std::array::from_fn(|column| {
            let cells = self.rows.iter().map(|row| columns(&row[column].text));
            let widest = cells.chain([self.head[column].len()]).max().unwrap_or(0);
            if self.is_hidden[column] { 0 } else { widest + GAP }
        })
    }
}

fn lines<const N: usize>(
    row: &[Cell; N],
    widths: &[usize; N],
    terminal: &Terminal,
    width: usize,
) -> Vec<String> {
    let mut line = String::new();
    let mut left = width;
    let mut below = None;
    for (number, (cell, widest)) in row.iter().zip(widths).enumerate().filter(|(_, (_, w))| **w > 0)
    {
        if cell.is_whole && columns(&cell.text) > left {
            below = Some(format!("  {}", paint(cell, &cell.text, terminal)));
            continue;
        }
        let text = cut(&cell.text, left);
        let length = columns(&text);
        let padding = if number + 1 == N { 0 } else { (widest - length).min(left - length) };
        left -= length + padding;
        line.push_str(&paint(cell, &text, terminal));
        line.push_str(&" ".repeat(padding));
    }
    std::iter::once(line.trim_end().to_owned()).chain(below).collect()
}

fn paint(cell: &Cell, text: &str, terminal: &Terminal) -> String {
    cell.tone.map_or_else(|| text.to_owned(), |tone| terminal.paint(tone, text))
}

fn cut(text: &str, width: usize) -> String {
    if columns(text) <= width {
        return text.to_owned();
    }
    let mut left = width.saturating_sub(1);
    let fits = |character: &char| {
        let width = columns_of(*character);
        let fits = width <= left;
        left = if fits { left - width } else { 0 };
        fits
    };
    let kept: String = text.chars().take_while(fits).collect();
    if width == 0 { kept } else { kept + "…" }
}

/// How many columns of a terminal the text takes, which may be painted.
pub fn columns(text: &str) -> usize {
    let mut sum = 0;
    let mut rest = text.chars();
    while let Some(character) = rest.next() {
        if character == '\x1b' {
            rest.by_ref().find(|end| *end == 'm');
        } else {
            sum += columns_of(character);
        }
    }
    sum
}

/// Two for the scripts of East Asia and for emoji, one for all others.
fn columns_of(character: char) -> usize {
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
    fn columns_align_whatever_the_colour_and_long_lines_are_cut() {
        let mut table = Table::new(["A", "BB", "C"]);
        table.row(["x".into(), Cell::toned("ready", Tone::Good), "why not".into()]);
        table.row(["longer".into(), Cell::toned("no", Tone::Good), "because\x1b[2J".into()]);
        let plain = Terminal::new(ColorChoice::Never, false);
        let lines = table.lines(&plain, 100);
        assert_eq!(
            lines,
            ["A       BB     C", "x       ready  why not", "longer  no     because\\u{1b}[2J"]
        );
        assert_eq!(table.lines(&plain, 18)[1], "x       ready  wh…");
        let painted = Terminal::new(ColorChoice::Always, false);
        assert_eq!(table.lines(&painted, 100)[1], "x       \x1b[32mready\x1b[0m  why not");
        table.hide("BB");
        assert_eq!(table.lines(&plain, 100)[1], "x       why not");
    }

    #[test]
    fn a_link_is_never_cut() {
        let mut table = Table::new(["A", "B"]);
        table.row(["one".into(), Cell::whole("http://one.localhost")]);
        table.row(["two".into(), "a reason that is long".into()]);
        let plain = Terminal::new(ColorChoice::Never, false);
        let narrow = ["A    B", "one", "  http://one.localhost", "two  a reason th…"];
        assert_eq!(table.lines(&plain, 17), narrow);
        assert_eq!(table.room(25), 20);
        assert_eq!(table.lines(&plain, 25)[1], "one  http://one.localhost");
    }

    #[test]
    fn wide_characters_take_two_columns_and_colours_none() {
        assert_eq!(columns("a\x1b[31m漢字\x1b[0mb"), 6);
        assert_eq!(cut("漢字漢字", 6), "漢字…");
    }
}
