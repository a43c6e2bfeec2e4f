//! Diagrams of hand-made traces.
//!
//! Pictures are compared with those in `testdata`. After a change that is meant, run with
//! `SYNOD_REWRITE=1` and look at the new pictures.

mod golden;
mod html;
mod lost_vote;
mod selection;
mod shiviz;
mod svg;
mod text;
mod trace_builder;
