//! Saves the flight recording (the replica's recent inputs, which the lab can replay) when the
//! member halts.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use synod_replica::FlightRecorder;

/// The recording's name in the data directory. The member never reads it.
pub(crate) const FILE_NAME: &str = "flight.recording";

/// A flight recorder and its output path.
#[derive(Debug)]
pub(crate) struct FlightLog {
    pub(crate) recorder: FlightRecorder,
    pub(crate) path: PathBuf,
}

impl FlightLog {
    /// Saves the recording. A failure is only logged, because the disk may be the reason for the
    /// halt.
    pub(crate) fn save(&self) {
        match self.write() {
            Ok(()) => tracing::info!(file = %self.path.display(), "saved a flight recording"),
            Err(error) => tracing::warn!(%error, "failed to save the flight recording"),
        }
    }

    /// Writes the file with owner-only access, because it contains client data.
    fn write(&self) -> io::Result<()> {
        let mut options = File::options();
        options.write(true).create(true).truncate(true).mode(0o600);
        options.open(&self.path)?.write_all(&self.recorder.recording())
    }
}
