//! Converts the errors of secrets into problems.

use synod_secrets::SecretError;

use crate::problem::{Problem, ProblemKind};

impl From<SecretError> for Problem {
    fn from(error: SecretError) -> Self {
        let kind = match error {
            SecretError::Corrupt(_) => ProblemKind::UnreadableValue,
            SecretError::Crypto(_) | SecretError::KeyFile { .. } => ProblemKind::Internal,
            SecretError::InvalidSize { .. }
            | SecretError::NotGenerated { .. }
            | SecretError::Removed { .. }
            | SecretError::Unset { .. } => ProblemKind::InvalidBody,
            SecretError::KeyMismatch { .. } | SecretError::Unreadable { .. } => {
                ProblemKind::RootKeyMissing
            }
            SecretError::KeyNotReplicated { .. } => ProblemKind::Busy,
            SecretError::NotFound { .. } => ProblemKind::SecretNotFound,
            SecretError::RotationOpen { .. } | SecretError::SameValue { .. } => {
                ProblemKind::SecretConflict
            }
            SecretError::Store(error) => return error.into(),
            SecretError::VersionDropped { .. } => ProblemKind::ConcurrentChange,
        };
        Self::new(kind, error.to_string())
    }
}
