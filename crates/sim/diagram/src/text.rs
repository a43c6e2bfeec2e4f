//! The diagram for a terminal: time downward, one row per moment, messages drawn where they end.
//!
//! Arrows are horizontal, on the row of the delivery, so that a row is all that happens then; a
//! message that was sent much earlier says when. Members that are down or paused have a dotted line.

mod canvas;
mod legend;
mod rows;
mod symbols;

use crate::Caption;
use crate::model::DiagramModel;

pub(crate) use rows::RowRenderer;
pub(crate) use symbols::Symbols;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Charset {
    /// What every terminal and every mail has.
    Ascii,
    /// Lines and symbols, each one cell wide.
    #[default]
    Unicode,
}

/// How a diagram is written as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TextOptions {
    /// Columns that it may take. Below 80 counts as 80; it grows where columns would be too narrow.
    pub width: usize,
    pub charset: Charset,
}

impl Default for TextOptions {
    fn default() -> Self {
        Self { width: 100, charset: Charset::default() }
    }
}

pub(crate) fn draw(model: &DiagramModel<'_>, caption: &Caption, options: TextOptions) -> String {
    let symbols = Symbols::new(options.charset);
    let width = options.width.max(80);
    let mut rows = RowRenderer::new(model, symbols, width);
    let mut out = String::new();
    if !caption.title.is_empty() {
        out.push_str(&caption.title);
        out.push_str("\n\n");
    }
    if model.events.is_empty() {
        out.push_str("nothing happened\n");
    } else {
        rows.draw();
        out.push_str(&rows.finish());
        out.push('\n');
        out.push_str(&legend::render(model, symbols, width));
    }
    if model.omitted_count > 0 {
        let (shown, total) = (model.shown_count, model.shown_count + model.omitted_count);
        out.push_str(&format!("{shown} of {total} events are shown\n"));
    }
    for note in &caption.notes {
        out.push_str(note);
        out.push('\n');
    }
    if let Some(replay) = &caption.replay {
        out.push_str(&format!("again: {replay}\n"));
    }
    out
}
