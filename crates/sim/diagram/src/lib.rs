//! Space-time diagrams of simulated runs: one column per node, time downward, an arrow per message.
//!
//! A run of a thousand steps is no explanation. A [`Diagram`] takes a [`Trace`](synod_record::Trace)
//! and a [`EventSelection`], by default only what led to the violation, and is drawn three ways from the
//! same story: as text for a terminal, as SVG, and as a page in which pointing at an
//! event shows what brought it about. A fourth output is a log with vector clocks, which ShiViz
//! reads.
//!
//! It decides nothing about right and wrong: it draws what the trace says.

mod ancestry;
mod caption;
mod diagram;
mod event;
mod fault;
mod html;
mod label;
mod lane;
mod model;
mod selection;
mod shiviz;
mod svg;
mod text;
mod timing;
mod wrap;
mod xml;

pub use caption::Caption;
pub use diagram::Diagram;
pub use selection::EventSelection;
pub use text::{Charset, TextOptions};
