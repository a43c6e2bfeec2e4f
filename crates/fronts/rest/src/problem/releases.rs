//! Converts the errors of releases into problems.

use synod_releases::ReleaseError;

use crate::problem::{Problem, ProblemKind};

impl From<ReleaseError> for Problem {
    fn from(error: ReleaseError) -> Self {
        let detail = error.to_string();
        let kind = match error {
            ReleaseError::Config(error) => return error.into(),
            ReleaseError::Corrupt(_) => ProblemKind::UnreadableValue,
            ReleaseError::NoEarlierRelease { .. }
            | ReleaseError::NoReleases { .. }
            | ReleaseError::NotFound { .. } => ProblemKind::ReleaseNotFound,
            ReleaseError::Store(error) => return error.into(),
        };
        Self::new(kind, detail)
    }
}
