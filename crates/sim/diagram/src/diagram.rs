//! The entry point for rendering diagrams.

use synod_record::Trace;

use crate::model::DiagramModel;
use crate::{Caption, EventSelection, TextOptions, html, shiviz, svg, text};

/// A trace with the events selected for drawing.
#[derive(Debug)]
pub struct Diagram<'a> {
    trace: &'a Trace,
    model: DiagramModel<'a>,
}

impl<'a> Diagram<'a> {
    #[must_use]
    pub fn new(trace: &'a Trace, selection: EventSelection) -> Self {
        Self { trace, model: DiagramModel::new(trace, &selection.select(trace)) }
    }

    /// Returns the number of events drawn.
    #[must_use]
    pub fn shown_count(&self) -> usize {
        self.model.shown_count
    }

    /// Returns the number of events not drawn.
    #[must_use]
    pub fn omitted_count(&self) -> usize {
        self.model.omitted_count
    }

    /// Renders the diagram for a terminal.
    #[must_use]
    pub fn text(&self, caption: &Caption, options: TextOptions) -> String {
        text::draw(&self.model, caption, options)
    }

    /// Renders the diagram as a standalone SVG file.
    #[must_use]
    pub fn svg(&self, caption: &Caption) -> String {
        svg::draw(&self.model, caption)
    }

    /// Renders the diagram and its event list as a self-contained HTML page.
    #[must_use]
    pub fn html(&self, caption: &Caption) -> String {
        html::draw(&self.model, caption)
    }

    /// Formats the whole trace, regardless of the selection, as a log with vector clocks, two lines
    /// per event. The regular expression that reads it is ShiViz's own default for two-line logs:
    /// `(?<event>.*)\n(?<host>\S*) (?<clock>{.*})`.
    #[must_use]
    pub fn shiviz(&self) -> String {
        shiviz::write(self.trace)
    }
}
