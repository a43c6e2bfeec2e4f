//! A diagram: a trace, and how much of it is drawn.

use synod_record::Trace;

use crate::model::DiagramModel;
use crate::{Caption, EventSelection, TextOptions, html, shiviz, svg, text};

/// A trace, and how much of it is drawn.
#[derive(Debug)]
pub struct Diagram<'a> {
    trace: &'a Trace,
    model: DiagramModel<'a>,
}

impl<'a> Diagram<'a> {
    /// Picks from the trace what will be drawn.
    #[must_use]
    pub fn new(trace: &'a Trace, selection: EventSelection) -> Self {
        Self { trace, model: DiagramModel::new(trace, &selection.select(trace)) }
    }

    /// How many events are drawn.
    #[must_use]
    pub fn shown_count(&self) -> usize {
        self.model.shown_count
    }

    /// How many events of the trace are left out.
    #[must_use]
    pub fn omitted_count(&self) -> usize {
        self.model.omitted_count
    }

    /// The diagram for a terminal.
    #[must_use]
    pub fn text(&self, caption: &Caption, options: TextOptions) -> String {
        text::draw(&self.model, caption, options)
    }

    /// The diagram as a file of its own.
    #[must_use]
    pub fn svg(&self, caption: &Caption) -> String {
        svg::draw(&self.model, caption)
    }

    /// The diagram with its list of events, as one page without outside parts.
    #[must_use]
    pub fn html(&self, caption: &Caption) -> String {
        html::draw(&self.model, caption)
    }

    /// The whole trace, whatever is selected, as a log with vector clocks, two lines per event. The
    /// regular expression that reads it is ShiViz's own default for two-line logs:
    /// `(?<event>.*)\n(?<host>\S*) (?<clock>{.*})`.
    #[must_use]
    pub fn shiviz(&self) -> String {
        shiviz::write(self.trace)
    }
}
