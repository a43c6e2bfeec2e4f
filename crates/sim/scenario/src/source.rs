//! Loads the input of `synod lab replay`: a seed, a script or a flight recording.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;
use synod_lab::{Swarm, read_script};
use synod_operation::{Failure, FailureKind};
use synod_record::Script;
use synod_replica::FlightRecording;

/// The command-line argument of `synod lab replay`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplaySource {
    File(PathBuf),
    Seed(u64),
}

impl ReplaySource {
    /// Parses a number as a seed, and anything else as a path.
    pub fn parse(text: &str) -> Self {
        text.parse().map_or_else(|_| Self::File(PathBuf::from(text)), Self::Seed)
    }

    /// Reads the file, or generates the seed's script.
    pub fn read(&self, swarm: &Swarm) -> Result<ReplayInput> {
        match self {
            Self::File(path) => read(path),
            Self::Seed(seed) => Ok(ReplayInput::Script(swarm.script(*seed))),
        }
    }
}

#[derive(Debug)]
pub enum ReplayInput {
    /// A real member's recorded inputs.
    Flight(FlightRecording),
    /// A simulated run.
    Script(Script),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReplayFormat {
    /// A member's flight recording.
    Flight,
    /// A script, which is JSON.
    Script,
    Unknown,
}

impl ReplayFormat {
    fn detect(bytes: &[u8]) -> Self {
        if FlightRecording::has_magic(bytes) {
            return Self::Flight;
        }
        match bytes.iter().find(|byte| !byte.is_ascii_whitespace()) {
            Some(b'{') => Self::Script,
            _ => Self::Unknown,
        }
    }
}

fn read(path: &Path) -> Result<ReplayInput> {
    let display_path = path.display();
    let bytes = fs::read(path).map_err(|error| {
        let kind = match error.kind() {
            std::io::ErrorKind::NotFound => FailureKind::NotFound,
            std::io::ErrorKind::PermissionDenied => FailureKind::Denied,
            _ => FailureKind::Failed,
        };
        let hint = if kind == FailureKind::NotFound { "; pass a seed or a script" } else { "" };
        Failure::new(kind, format!("failed to read {display_path}: {error}{hint}"))
    })?;
    match ReplayFormat::detect(&bytes) {
        ReplayFormat::Flight => match FlightRecording::read(&bytes) {
            Ok(recording) => Ok(ReplayInput::Flight(recording)),
            Err(error) => {
                let message = format!(
                    "failed to decode flight recording {display_path} ({error}); replay it with \
                     the release that the member ran, from an undamaged copy"
                );
                Err(Failure::new(FailureKind::Usage, message).into())
            }
        },
        ReplayFormat::Script => match read_script(path) {
            Ok(script) => Ok(ReplayInput::Script(script)),
            Err(error) => Err(Failure::new(FailureKind::Usage, error.to_string()).into()),
        },
        ReplayFormat::Unknown => {
            let message = format!(
                "{display_path} is neither a script nor a flight recording; pass a seed, a file \
                 that `synod lab run` has saved, or the flight.recording of a member"
            );
            Err(Failure::new(FailureKind::Usage, message).into())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_seed_or_path() {
        assert_eq!(ReplaySource::parse("1742"), ReplaySource::Seed(1742));
        assert_eq!(ReplaySource::parse("1742.json"), ReplaySource::File("1742.json".into()));
        assert_eq!(ReplaySource::parse("-1"), ReplaySource::File("-1".into()));
    }
}
