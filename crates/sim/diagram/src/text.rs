//! Renders the diagram for a terminal, with time running downward and one row per event.
//!
//! Arrows are horizontal and on the row of their delivery, so each row is one instant. A late
//! message is annotated with its send time. Members that are down or paused have a dotted lifeline.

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
    /// Works in any terminal or email.
    Ascii,
    /// Lines and symbols, each one cell wide.
    #[default]
    Unicode,
}

/// Options for text output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TextOptions {
    /// Width in columns, at least 80. The output is wider if the lanes would be too narrow.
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
        out.push_str(&format!("replay: {replay}\n"));
    }
    out
}
