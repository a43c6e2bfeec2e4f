//! The errors of reading releases.

use synod_config::ConfigError;
use synod_controller::CorruptValueError;

#[derive(Debug, thiserror::Error)]
pub enum ReleaseError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Corrupt(#[from] CorruptValueError),
    #[error("app {app} has no earlier release; `synod release ls --app {app}` lists its releases")]
    NoEarlierRelease { app: String },
    #[error("app {app} has no releases; the next `synod up` that changes it records one")]
    NoReleases { app: String },
    #[error("app {app} has no release {number}; `synod release ls --app {app}` lists its releases")]
    NotFound { app: String, number: u64 },
    #[error(transparent)]
    Store(#[from] synod_store::Error),
}
