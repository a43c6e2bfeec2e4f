//! The flight recorder: what a member was told lately, so that what it did can be done again.
//!
//! A replica's path follows from how it was opened and from its inputs. Whoever drives one may
//! tell a [`FlightRecorder`] both; it keeps the newest steps within a bound. If all steps since the
//! opening are there, and what was on the disk then, the path can be [replayed](Recording::replay),
//! and a checksum of each step's outputs tells whether the replay is true. Otherwise a recording
//! still shows what came last.

mod codec;
mod image;
mod recorder;
mod recording;

pub use image::RecordedImage;
pub use recorder::FlightRecorder;
pub use recording::{FlightRecording, RecordedStep, ReplayDivergence};
