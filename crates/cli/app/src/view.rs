//! What the command line shows of apps: rows for people and for programs, from the same values.

mod instances;
mod live;
mod rows;
mod screen;

pub(crate) use instances::{instance_table, links, urls, watched_table};
pub(crate) use live::Live;
pub(crate) use rows::{AppRow, InstanceRow, PsView, Tally};
