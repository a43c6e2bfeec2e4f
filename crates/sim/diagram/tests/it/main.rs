//! Tests diagrams of hand-written traces.
//!
//! The output is compared with the golden files in `testdata`. After an intended change, run with
//! `SYNOD_REWRITE=1` and review the new files.

mod golden;
mod html;
mod lost_vote;
mod selection;
mod shiviz;
mod svg;
mod text;
mod trace_builder;
