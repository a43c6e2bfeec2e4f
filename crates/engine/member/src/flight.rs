//! The member's flight recorder, and the file that it leaves when the member stops by itself.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use synod_replica::FlightRecorder;

/// What the file is called, in the data directory. The member itself never reads it.
pub(crate) const FILE_NAME: &str = "flight.recording";

/// A recorder and where its recording goes.
#[derive(Debug)]
pub(crate) struct FlightLog {
    pub(crate) recorder: FlightRecorder,
    pub(crate) file: PathBuf,
}

impl FlightLog {
    /// Leaves the recording behind. The disk may be why the member stops, so this may fail.
    pub(crate) fn save(&self) {
        match self.write() {
            Ok(()) => tracing::info!(file = %self.file.display(), "left a flight recording"),
            Err(error) => tracing::warn!(%error, "no flight recording could be left"),
        }
    }

    /// What clients wrote is in it, so it is as private as the rest of the directory.
    fn write(&self) -> io::Result<()> {
        let mut options = File::options();
        options.write(true).create(true).truncate(true).mode(0o600);
        options.open(&self.file)?.write_all(&self.recorder.recording())
    }
}
