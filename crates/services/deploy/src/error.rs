//! The errors of applies, and of changes to configurations and secrets.

use synod_config::ConfigError;
use synod_controller::ChangeNote;
use synod_jobs::ApplyError;
use synod_keyspace::Error as KeyspaceError;
use synod_releases::ReleaseError;
use synod_secrets::SecretError;
use synod_store::Error as StoreError;

/// A failed change. Nothing was changed, unless the store reports an unknown outcome.
#[derive(Debug, thiserror::Error)]
pub enum DeployError {
    #[error(transparent)]
    Apply(#[from] ApplyError),
    /// The three fields have the form `APP/NAME`.
    #[error(
        "configuration {reader} cannot come from {through}, which itself comes from {owner}; write \
         `from = \"{owner}\"` for {reader}"
    )]
    Chain { reader: String, through: String, owner: String },
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(
        "the author and the message must each be one line of at most {} bytes, without control \
         characters",
        ChangeNote::TEXT_BYTES_MAX
    )]
    InvalidNote,
    #[error("configuration {app}/{name} has no content yet; send it in `configs.{name}`")]
    MissingContent { app: String, name: String },
    #[error(
        "configuration {reader} comes from {app}/{name}, which does not exist; run `synod up` \
         for app `{app}` first"
    )]
    MissingOwner { reader: String, app: String, name: String },
    #[error(
        "configuration {reader} comes from {app}/{name}; change it there, as `{name}` with \
         `--app {app}`"
    )]
    NotOwner { reader: String, app: String, name: String },
    #[error(transparent)]
    Release(#[from] ReleaseError),
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error(
        "secret {app}/{name} is used by {}; remove it from the manifest and run `synod up` first",
        users.join(", ")
    )]
    SecretInUse { app: String, name: String, users: Vec<String> },
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(
        "the change to app `{app}` does not fit into one transaction ({limit}), and nothing was \
         changed; add configs and secrets in several steps, or let fewer services use each one"
    )]
    TooLarge { app: String, limit: StoreError },
    /// A value is missing, or cannot be a variable or an argument.
    #[error("service {app}/{service} cannot use {reference}, so nothing was changed: {reason}")]
    Unusable { app: String, service: String, reference: String, reason: String },
}

impl DeployError {
    /// Whether one of the store's limits refused the change.
    pub(crate) fn is_store_limit(&self) -> bool {
        match self {
            Self::Release(ReleaseError::Store(error)) | Self::Store(error) => matches!(
                error,
                StoreError::Rejected(
                    KeyspaceError::QuotaExceeded { .. } | KeyspaceError::TooManyKeyspaces { .. }
                )
            ),
            other => matches!(other, Self::TooLarge { .. }),
        }
    }
}
