//! The errors of reading and changing configurations.

use synod_controller::CorruptValueError;
use synod_document::DocumentError;

#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error(transparent)]
    Corrupt(#[from] CorruptValueError),
    /// The content breaks its format or its schema.
    #[error("configuration {app}/{name} is invalid, and nothing was changed: {error}")]
    Invalid { app: String, name: String, error: DocumentError },
    /// The sources are invalid only in combination with a layer that a command has changed.
    #[error(
        "configuration {app}/{name} would be invalid with the changes that `synod config` \
         made to it; correct them with \
         `synod config edit {name} --app {app}`, or edit the source file to replace them: {error}"
    )]
    InvalidWithEdits { app: String, name: String, error: DocumentError },
    #[error(
        "app `{app}` has no configuration `{name}`; see `synod config ls --app {app}`, or declare \
         [config.{name}] in its manifest and run `synod up`"
    )]
    NotFound { app: String, name: String },
    #[error("configuration {app}/{name} has only one version, so there is nothing to roll back to")]
    NoEarlierVersion { app: String, name: String },
    #[error(transparent)]
    Store(#[from] synod_store::Error),
    /// A compare-and-set failed.
    #[error(
        "configuration {app}/{name} is at version {current}, not {expected}, and nothing was \
         changed; read it again and retry"
    )]
    VersionMismatch { app: String, name: String, expected: u64, current: u64 },
    #[error(
        "configuration {app}/{name} has no version {number}; \
         `synod config history {name} --app {app}` lists its versions"
    )]
    VersionNotFound { app: String, name: String, number: u64 },
}
