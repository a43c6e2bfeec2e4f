//! Reads the inputs of `synod lab` (scenarios, scripts, flight recordings), and measures scenarios.

pub mod flight;
pub mod meter;
pub mod plan;
mod reader;
pub mod report;
pub mod script;
pub mod source;
