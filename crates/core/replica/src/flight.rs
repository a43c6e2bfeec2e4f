//! The flight recorder, which saves a member's recent inputs for replay.
//!
//! A replica's behavior depends only on the arguments of `open` and on its inputs. The caller may
//! pass both to a [`FlightRecorder`], which keeps the latest steps up to a size limit. A recording
//! that has every step and the initial disk content can be [replayed](FlightRecording::replay), and
//! a checksum of each step's outputs verifies the replay. An incomplete recording still shows the
//! latest inputs.

mod codec;
mod image;
mod recorder;
mod recording;

pub use image::RecordedImage;
pub use recorder::FlightRecorder;
pub use recording::{FlightRecording, RecordedStep, ReplayDivergence};
