//! Converts the errors of deployments and configurations into problems.

use synod_config::ConfigError;
use synod_deploy::DeployError;

use crate::problem::{Problem, ProblemKind};

impl From<ConfigError> for Problem {
    fn from(error: ConfigError) -> Self {
        let detail = error.to_string();
        let kind = match error {
            ConfigError::Corrupt(_) => ProblemKind::UnreadableValue,
            ConfigError::Invalid { .. } | ConfigError::InvalidWithEdits { .. } => {
                ProblemKind::InvalidBody
            }
            ConfigError::NoEarlierVersion { .. }
            | ConfigError::NotFound { .. }
            | ConfigError::VersionNotFound { .. } => ProblemKind::ConfigNotFound,
            ConfigError::Store(error) => return error.into(),
            ConfigError::VersionMismatch { current, .. } => {
                return Self::new(ProblemKind::ConfigConflict, detail).with("version", current);
            }
        };
        Self::new(kind, detail)
    }
}

impl From<DeployError> for Problem {
    fn from(error: DeployError) -> Self {
        let detail = error.to_string();
        let kind = match error {
            DeployError::Apply(error) => return error.into(),
            DeployError::Chain { .. }
            | DeployError::InvalidNote
            | DeployError::MissingContent { .. }
            | DeployError::NotOwner { .. }
            | DeployError::Unusable { .. } => ProblemKind::InvalidBody,
            DeployError::Config(error) => return error.into(),
            DeployError::MissingOwner { .. } => ProblemKind::ConfigNotFound,
            DeployError::Release(error) => return error.into(),
            DeployError::Secret(error) => return error.into(),
            DeployError::SecretInUse { .. } => ProblemKind::SecretInUse,
            DeployError::Store(error) => return error.into(),
            DeployError::TooLarge { .. } => ProblemKind::TooLarge,
        };
        Self::new(kind, detail)
    }
}
