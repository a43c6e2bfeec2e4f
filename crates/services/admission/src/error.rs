//! The crate's error type.

#[derive(Debug, thiserror::Error)]
pub enum AdmissionError {
    #[error("{0}")]
    Conflict(String),
    #[error(transparent)]
    Corrupt(#[from] synod_controller::CorruptValueError),
    #[error(transparent)]
    Crypto(#[from] synod_crypto::Error),
    #[error("{0}")]
    Invalid(String),
    #[error(transparent)]
    Member(#[from] synod_store::ClusterChangeError),
    #[error("this daemon belongs to no cluster; `synod cluster init` creates one")]
    NoCluster,
    #[error(transparent)]
    Secret(#[from] synod_secrets::SecretError),
    #[error(transparent)]
    Store(#[from] synod_store::Error),
    #[error("the token is unknown, used or expired; `synod cluster token` creates another")]
    UnknownToken,
}
